"""Renders the Helm chart. No command here contacts a cluster."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import yaml  # type: ignore

REPOSITORY = Path(__file__).resolve().parents[2]
CHART = REPOSITORY / "server/dist/helm"
NAMESPACE = "shop"
REQUIRED = {"image": {"repository": "example.com/troupe"}, "tls": {"secret": "authority"}}

Json = dict[str, Any]


class Refused(Exception):
    """Helm has failed, with this output."""


def helm(arguments: list[str], values: Json, version: str) -> str:
    command = [os.environ["HELM"], *arguments, "--namespace", NAMESPACE, "--kube-version", version, "--values", "-"]
    done = subprocess.run(command, input=json.dumps(REQUIRED | values), capture_output=True, text=True, check=False)
    if done.returncode:
        raise Refused(done.stdout + done.stderr)
    return done.stdout


def render(values: Json, *flags: str, release: str = "troupe", version: str = "1.35") -> list[Json]:
    text = helm(["template", release, str(CHART), *flags], values, version)
    return [resource for resource in yaml.safe_load_all(text) if resource]


def only(resources: list[Json], kind: str) -> Json:
    (resource,) = (it for it in resources if it["kind"] == kind)
    return resource
