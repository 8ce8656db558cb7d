"""The cluster that scenarios/python-client.sh has started."""

import os
import socket
import subprocess
import time
from pathlib import Path

URLS = os.environ["TROUPE_URLS"].split()
# A socket that is bound but does not listen refuses connections, and keeps others off its port.
_down = socket.socket()
_down.bind(("127.0.0.1", 0))
DOWN = f"http://127.0.0.1:{_down.getsockname()[1]}"
LIB = Path(__file__).resolve().parents[3] / "scenarios/lib.sh"


def shell(command):
    """Runs functions of scenarios/lib.sh."""
    subprocess.run(["bash", "-c", f'source "$0"; {command}', LIB], check=True)


def wait_until(what, condition):
    deadline = time.monotonic() + 90
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.05)
