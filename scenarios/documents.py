"""Runs the commands in all Markdown files. See "Commands in documents" in docs/internals/testing.md.

Usage: documents.py COMMAND…, where COMMAND runs its arguments in a new network namespace.
"""
import os
import pty
import re
import shlex
import shutil
import subprocess
import sys
import time
from collections import Counter, namedtuple
from concurrent.futures import ThreadPoolExecutor
from itertools import takewhile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TIME_LIMIT = 180  # seconds for one document
BLOCK = re.compile(
    r"(?P<markers>(?:^ *<!--(?:(?!-->).)*-->\n+)*)"
    r"(?:^ *```(?P<language>[^\n]*)\n(?P<fenced>.*?)^ *```$"
    r"|(?:(?<=\n\n)|(?<=-->\n))(?P<indented>(?:\n* {4}[^\n]*\n)+))",
    re.M | re.S,
)
MARKER = re.compile(r"(setup|fails|keeps running|not run|scenario)(?: `(.+?)`)?:\s+(.+)", re.S)

# `kind` is "run" or the name of a marker, and `detail` is the marker's text.
Command = namedtuple("Command", "line text kind detail")


class Failure(Exception):
    """A failed command. The arguments are its line number, its text and what went wrong."""


def capture(*words, **options):
    return subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, **options)


def split(block, first_line):
    """Yields the line number and text of each command. Bash decides where one ends."""
    text = ""
    for number, line in enumerate(block.splitlines(), first_line):
        text += line + "\n"
        if not line.endswith("\\") and not capture("bash", "-n", input=text).stdout:
            if shlex.split(text, comments=True):
                yield number + 1 - text.count("\n"), text.strip()
            text = ""
    if text:
        raise Failure(first_line, text.strip(), "this is not valid bash; put other text in a ```text block")


def commands_in_blocks(document):
    for block in BLOCK.finditer(document):
        if block["language"] not in (None, "", "sh", "bash", "shell", "console"):
            continue
        body = "indented" if block["indented"] else "fenced"
        first_line = document.count("\n", 0, block.start(body)) + 1
        commands = list(split(block[body], first_line))
        setups, kinds = [], {}
        for comment in re.findall(r"<!--\s*(.*?)\s*-->", block["markers"], re.S):
            marker = MARKER.fullmatch(comment)
            lines = [line for line, text in commands if marker and (marker[2] or "") in text]
            if not lines:
                raise Failure(first_line, comment, "this marker is unknown, or selects no command")
            if marker[1] == "setup":
                setups.append(Command(lines[0], marker[3], "setup", ""))
            else:
                kinds.update(dict.fromkeys(lines, (marker[1], marker[3])))
        for line, text in commands:
            yield from (setup for setup in setups if setup.line == line)
            yield Command(line, text, *kinds.get(line, ("run", "")))


def commands_in_sentences(document):
    prose = BLOCK.sub(lambda block: "\n" * block[0].count("\n"), document)
    for span in re.finditer(r"`([^`]+)`", prose):
        if re.match(r"(\w+=\S+ )*(make|troupe|troupe-bench)\s", span[1]):
            yield Command(prose.count("\n", 0, span.start()) + 1, span[1], "mentioned", "")


def problems(text, is_complete):
    """Yields what is wrong with a command, without running it."""
    lexer = shlex.shlex(text.replace("\\\n", ""), posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    commands = [[]]
    for word in lexer:
        if re.fullmatch(r"[|&;<>()]+", word):
            commands.append([])
        else:
            commands[-1].append(word)
    for words in commands:
        variables = [word.split("=")[0] for word in words if re.match(r"[A-Z_0-9]+=", word)]
        while words and re.fullmatch(r"\w+=.*|sudo|exec", words[0]):
            words.pop(0)
        program = words[0] if words else ""
        if program in ("troupe", "troupe-bench"):
            yield from parser_problems(words, is_complete)
        elif program == "make" or program.startswith("tests/"):
            yield from (f"nothing uses the variable {name}" for name in variables if not is_used(name))
            if program == "make":
                yield from make_problems(words)
            elif not os.access(ROOT / program, os.X_OK):
                yield f"there is no program {program}"


def is_used(variable):
    return capture("grep", "-rqw", "--exclude=*.md", variable, "Makefile", "scenarios", "tests", cwd=ROOT).returncode == 0


def make_problems(words):
    plan = capture("make", "--dry-run", "TROUPE=troupe", "TROUPE_BENCH=troupe-bench", *words[1:], cwd=ROOT)
    if plan.returncode:
        yield plan.stdout
    for call in re.findall(r'^(?:exec )?("troupe.*)', plan.stdout, re.M):
        yield from problems(call, is_complete=False)
    for name in re.findall(r'scenario run "([\w-]+)"', plan.stdout):
        if not (ROOT / f"scenarios/{name}.sh").exists():
            yield f"there is no scenario {name}"


def parser_problems(words, is_complete):
    """Prefers flags that parse the whole line, because --help does not notice missing arguments."""
    flags = ["--check-config" if "start" in words else "--show-curl"]
    if not is_complete or "…" in "".join(words) or {"troupe-bench", "demo", "doctor", "init", "scenario"} & set(words):
        flags = ["--help", "--help"]  # The first may be taken as the value of an option.
    result = capture(*words, *flags, stdin=subprocess.DEVNULL, env={**os.environ, "TROUPE_URL": "127.0.0.1:1"})
    # A sentence may leave out a value, or write ID or … for it.
    is_excused = not is_complete and re.search(r"value is required|'([A-Z_]+|--help|.*….*)'", result.stdout.split("\n")[0])
    if result.returncode in (2, 78) and not is_excused:
        yield result.stdout


def scenario_problems(text: str, name: str):
    """Yields the subcommands and flags of a command that the scenario `name` does not use."""
    script = (ROOT / f"scenarios/{name}.sh").read_text()
    for library in re.findall(r'^source ".*?/(\w+/lib.sh)"', script, re.M):
        script += (ROOT / "scenarios" / library).read_text()
    script, words = re.sub(r"^ *#.*", "", script, flags=re.M), shlex.split(text, comments=True)[1:]
    subcommand = " ".join(takewhile(re.compile(r"[a-z][a-z-]*").fullmatch, words))
    for part in subcommand, *(word for word in words if word.startswith("--")):
        if not re.search(rf"(?<![\w-]){part}(?![\w-])", script):
            yield f"the scenario {name} does not use `{part}`"
    yield from problems(shlex.join(["troupe", *words]), is_complete=False)


def run(commands, folder):
    """Runs the commands in one shell, against the demo unless the first one stops or replaces it."""
    if not commands[0].text.startswith(("make run", "stop_all")):
        commands = [Command(commands[0].line, "make run", "setup", ""), *commands]
    script = [f"source {shlex.quote(str(ROOT / 'scenarios/documents/lib.sh'))}"]
    for line, text, kind, detail in commands:
        function = "run" if kind == "setup" else kind.replace(" ", "_")
        script.append(shlex.join(["at", str(line), text]))
        script.append(shlex.join([function, text.replace("/var/lib/", "./"), detail]))
    folder.mkdir(parents=True)
    (folder / "session.sh").write_text("\n".join(script))
    # The reader sits at a terminal, and confirms every prompt.
    keyboard, terminal = pty.openpty()
    os.write(keyboard, b"yes\n" * 100)
    session = ["timeout", "--foreground", str(TIME_LIMIT), *sys.argv[1:], "bash", "session.sh"]
    result = capture(*session, cwd=folder, stdin=terminal, env={**os.environ, "REPOSITORY": str(ROOT)})
    if result.returncode:
        if not (folder / "command").exists():
            raise Failure(1, "the session did not start", result.stdout)
        output = (folder / "output").read_text(errors="replace")[-3000:]
        timed_out = f"(still waiting after {TIME_LIMIT} s)" if result.returncode == 124 else ""
        raise Failure(*(folder / "command").read_text().split(" ", 1), output + timed_out)
    shutil.rmtree(folder / "work")


def test(path):
    """Tests one document, and counts its commands."""
    began, document = time.monotonic(), (ROOT / path).read_text()
    try:
        commands = [*commands_in_blocks(document), *commands_in_sentences(document)]
        runnable = []
        for command in commands:
            if command.kind == "scenario":
                found = list(scenario_problems(command.text, command.detail))
            elif command.kind in ("not run", "mentioned"):
                found = list(problems(command.text, is_complete=command.kind == "not run"))
            else:
                runnable.append(command)
                continue
            if found:
                raise Failure(command.line, command.text, "\n".join(found))
        if runnable:
            run(runnable, Path(path).with_suffix(""))
            print(f"- {path} ({time.monotonic() - began:.0f} s)")
        return Counter(command.kind for command in commands)
    except Failure as failure:
        print("FAILED: {}:{}\n$ {}\n{}".format(path, *failure.args))
        return Counter(failed=1)


def main():
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.md"]
    paths = os.environ.get("DOCUMENTS") or subprocess.check_output(listing, cwd=ROOT, text=True)
    with ThreadPoolExecutor(5) as pool:
        count = sum(pool.map(test, paths.split()), Counter())
    ran = count["run"] + count["fails"] + count["keeps running"]
    print(f"- ran {ran} commands; only checked {count['not run']} in blocks and {count['mentioned']} in sentences")
    sys.exit(count["failed"] > 0 or not count)


main()
