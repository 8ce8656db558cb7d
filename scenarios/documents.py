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
import textwrap
import time
from collections import Counter, namedtuple
from concurrent.futures import ThreadPoolExecutor
from itertools import takewhile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TIME_LIMIT = int(os.environ.get("DOCUMENT_SECONDS", "180"))  # for one document
BLOCK = re.compile(
    r"(?P<markers>(?:^ *<!--(?:(?!-->).)*-->\n+)*)"
    r"(?:^ *```(?P<language>[^\n]*)\n(?P<fenced>.*?)^ *```$"
    r"|(?:(?<=\n\n)|(?<=-->\n))(?P<indented>(?:\n* {4}[^\n]*\n)+))",
    re.M | re.S,
)
MARKER = re.compile(r"(setup|fails|keeps running|not run|scenario)(?: `(.+?)`)?:\s+(.+)", re.S)
RESPONSE = re.compile(r"\w+ response(?: of (.+))?")

# `kind` is "run" or the name of a marker, and `detail` is the marker's text. The kind "response" is
# a shown response, whose `detail` lists the commands that print it.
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


def response(line: int, language: str, text: str, blocks: list[list[Command]]) -> Command:
    """Pairs a shown response with the commands that print it. `blocks` are those before it."""
    label = RESPONSE.fullmatch(language)
    if not label or not text.strip("…\n "):
        raise Failure(line, language, "write `LANGUAGE response` or `LANGUAGE response of TEXT`, and show some output")
    if label[1]:
        sources = [command for block in blocks for command in block if label[1] in command.text][-1:]
    else:
        sources = blocks[-1] if blocks else []
    if not sources or any(command.kind in ("not run", "scenario") for command in sources):
        raise Failure(line, language, "this response follows no command that is run")
    return Command(line, text, "response", sources)


def pattern(shown: str, is_finished: bool) -> str:
    """Returns the Perl regular expression for a shown response. A command that still runs may print more."""
    parts = []
    for line in filter(None, map(str.strip, shown.splitlines())):
        if line == "…":
            parts.append(r"(?s:.*?)")
            continue
        is_quoted = False
        for token in re.findall(r"\s+|\\.|.", line):
            is_quoted ^= token == '"'
            if token == "…":
                parts.append(r'(?:[^"\\\n]|\\.)*?' if is_quoted else ".*?")
            else:
                parts.append(r"\s+" if token.isspace() else re.escape(token))
        # A long line may be shown as several.
        parts.append(r"\s*")
    return r"\A\s*" + "".join(parts) + (r"\z" if is_finished else "")


def commands_in_blocks(document):
    blocks = []
    for block in BLOCK.finditer(document):
        body = "indented" if block["indented"] else "fenced"
        first_line = document.count("\n", 0, block.start(body)) + 1
        if "response" in (block["language"] or ""):
            yield response(first_line, block["language"], block[body], blocks)
        if block["language"] not in (None, "", "sh", "bash", "shell", "console"):
            continue
        commands = list(split(textwrap.dedent(block[body]), first_line))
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
        blocks.append([Command(line, text, *kinds.get(line, ("run", ""))) for line, text in commands])
        for command in blocks[-1]:
            yield from (setup for setup in setups if setup.line == command.line)
            yield command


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
    logs = [f"{number}-line-{command.line}.log" for number, command in enumerate(commands, 1)]
    for (line, text, kind, detail), log in zip(commands, logs):
        script.append(shlex.join(["at", str(line), text.strip(), log]))
        if kind == "response":
            is_finished = all(source.kind != "keeps running" for source in detail)
            sources = [logs[commands.index(source)] for source in detail]
            script.append(shlex.join(["printed" if is_finished else "will_print", pattern(text, is_finished), *sources]))
        else:
            function = "run" if kind == "setup" else kind.replace(" ", "_")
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
    print(f"- ran {ran} commands, and compared {count['response']} responses")
    print(f"- only checked {count['not run']} commands in blocks and {count['mentioned']} in sentences")
    sys.exit(count["failed"] > 0 or not count)


main()
