"""Shows that documents.py accepts right responses and rejects wrong ones, with pages that need no cluster.

Usage: test_responses.py COMMAND…, with the arguments of documents.py.
"""
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

ROW = """echo '{"key":"a","value":"say \\"hi\\"","version":"47"}'"""
TABLE = r"printf 'ID   STATE\n1    up\n2    down\n'"
# The second line appears only after a later command.
WATCH = "sh -c 'echo one; until [ -e go ]; do sleep 0.1; done; echo two; exec sleep 600'"
DIFFERS = "but the output is this"


def page(commands: str, response: str, label: str = "text response", marker: str = "") -> str:
    return f"<!-- setup: stop_all -->\n{marker}\n```sh\n{commands}\n```\n\n```{label}\n{response}\n```\n"


def watch(response: str) -> str:
    return page(f"{WATCH}\ntouch go", response, "text response of echo one", "<!-- keeps running `sh -c`: one -->")


RIGHT = {
    "exact": page(ROW, r'{"key":"a","value":"say \"hi\"","version":"47"}'),
    "strings-vary": page(ROW, '{"key":"a","value":"…","version":"4…"}'),
    "fields-left-out": page(ROW, '{"key":"a",…}'),
    "line-broken": page(ROW, '{"key":"a",\n "value":"…",\n "version":"…"}'),
    "columns-narrower": page(TABLE, "ID STATE\n… up\n2 down"),
    "lines-left-out": page(TABLE, "…\n2 down\n…"),
    "whole-block": page("echo a\nB=b\necho $B", "a\nb"),
    "one-command": page("echo a\necho b\necho c", "b", "text response of echo b"),
    "failure": page("echo 'curl: (22) 409'; echo no; false", "no", marker="<!-- fails: no -->"),
    "later-output": watch("one\ntwo"),
}
# Each page, and what its failure must say.
WRONG = {
    "other-value": (page(ROW, '{"key":"b",…}'), DIFFERS),
    "missing-field": (page(ROW, '{"key":"a","version":"…"}'), DIFFERS),
    "placeholder-leaves-its-string": (page(ROW, '{"key":"…","version":"47"}'), DIFFERS),
    "placeholder-leaves-its-line": (page(TABLE, "ID … down"), DIFFERS),
    "more-before": (page(TABLE, "1 up\n2 down"), DIFFERS),
    "more-after": (page(TABLE, "ID STATE\n1 up"), DIFFERS),
    "other-order": (page(TABLE, "…\n2 down\n1 up\n…"), DIFFERS),
    "dot-is-no-wildcard": (page("echo 105", "1.5"), DIFFERS),
    "no-output": (page("true", "a"), DIFFERS),
    "output-of-setup": (page("true", "a", marker="<!-- setup: echo a -->"), DIFFERS),
    "only-a-placeholder": (page("echo a", "…"), "show some output"),
    "mistyped-label": (page("echo a", "a", "text responses"), "LANGUAGE response"),
    "unknown-command": (page("echo a", "a", "text response of curl"), "follows no command"),
    "command-not-run": (page("echo a", "a", marker="<!-- not run: no -->"), "follows no command"),
}


def failures(pages: dict[str, str], **variables: str) -> dict[str, str]:
    """Runs the pages, and returns the report on each one that fails."""
    with tempfile.TemporaryDirectory(dir=".") as folder:
        for name, text in pages.items():
            Path(folder, f"{name}.md").write_text(text)
        variables["DOCUMENTS"] = " ".join(str(Path(folder, f"{name}.md").resolve()) for name in pages)
        command = [sys.executable, str(Path(__file__).parent.with_suffix(".py")), *sys.argv[1:]]
        result = subprocess.run(command, env=os.environ | variables, stdout=subprocess.PIPE, text=True, check=False)
    reports = dict(re.findall(r"FAILED: \S*/([\w-]+)\.md:(.*?)(?=FAILED: |\Z)", result.stdout, re.DOTALL))
    assert result.returncode == bool(reports), result
    return reports


def main() -> None:
    reports = failures(RIGHT | {name: text for name, (text, _) in WRONG.items()})
    for name in RIGHT:
        assert name not in reports, f"{name} was rejected: {reports[name]}"
    for name, (_, reason) in WRONG.items():
        assert reason in reports.get(name, ""), f"{name} was not rejected with '{reason}': {reports.get(name)}"
    # Only the time limit ends this wait, so a slow machine cannot change the verdict.
    assert failures({"never-printed": watch("one\nthree")}, DOCUMENT_SECONDS="2"), "never-printed was accepted"
    print(f"- accepted {len(RIGHT)} right responses, and rejected {len(WRONG) + 1} wrong ones")


main()
