"""Checks that a build still has everything that a release has offered.

    interface.py check|record LIST BINARY URL MAKEFILE

Each line of LIST has a subject, a colon, and the names that belong to it. `record` adds those of the build,
and never removes one.
"""

import json
import re
import subprocess
import sys
import urllib.request
from collections import defaultdict
from pathlib import Path

MODE, LIST, BINARY, URL, MAKEFILE = sys.argv[1:]


def fetch(path):
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(URL + path, timeout=60) as response:
        return response.read().decode()


def run(*words):
    return subprocess.run([BINARY, *words], capture_output=True, text=True, stdin=subprocess.DEVNULL, check=False)


def fields(schema, schemas, path="", seen=()):
    """Yields the paths of all fields and their fixed values. Types may be renamed, so their names are left out."""
    name = schema.get("$ref", "").split("/")[-1]
    if name and name not in seen:
        yield from fields(schemas[name], schemas, path, (*seen, name))
    yield from (f"{path}={value}" for value in schema.get("enum", []))
    for field, inner in schema.get("properties", {}).items():
        inner_path = f"{path}.{field}".lstrip(".")
        yield inner_path
        yield from fields(inner, schemas, inner_path, seen)
    parts = [part for key in ["oneOf", "anyOf", "allOf"] for part in schema.get(key, [])]
    for inner in [*parts, schema.get("items"), schema.get("additionalProperties")]:
        if isinstance(inner, dict):
            yield from fields(inner, schemas, path, seen)


def api():
    document = json.loads(fetch("/openapi.json"))
    schemas = document["components"]["schemas"]
    # Nearly every route uses these, so they are listed once.
    shared = ("Problem", "Bytes")
    for name in shared:
        yield f"type {name}", fields(schemas[name], schemas)

    def body(message):
        for content in message.get("content", {}).values():
            yield from fields(content.get("schema", {}), schemas, seen=shared)

    for path, operations in document["paths"].items():
        yield path, map(str.upper, operations)
        for method, operation in operations.items():
            route = f"{path} {method.upper()}"
            for parameter in operation.get("parameters", []):
                name = parameter["name"]
                yield f"{route} parameters", [name, *fields(parameter.get("schema", {}), schemas, name)]
            yield f"{route} request", body(operation.get("requestBody", {}))
            for response in operation["responses"].values():
                yield f"{route} reply", body(response)


def commands(*words):
    text = run(*words, "-h").stdout
    own = re.sub(r"\nClient options:\n(?: .*\n)*", "", text) if words else text
    below = re.findall(r"^  (?!help )(\S+)", text.partition("\nCommands:\n")[2].partition("\n\n")[0], re.MULTILINE)
    flags = re.findall(r"^  (?:(-\w), |    )(--(?!help)[\w-]+)", own, re.MULTILINE)
    aliases = re.findall(r"\[alias: (\S+)\]", own)
    yield " ".join(["troupe", *words]), [*below, *aliases, *(flag for pair in flags for flag in pair if flag)]
    yield "variables", re.findall(r"\[env: (\w+)", text)
    for word in below:
        yield from commands(*words, word)


def offered():
    yield from api()
    yield from commands()
    settings = run("ctl", "config", "explain", "--output", "ndjson").stdout
    for section, key in re.findall(r'"key":"([\w-]+)\.([\w-]+)"', settings):
        yield f"settings {section}", [key]
    yield "metrics", re.findall(r"^# TYPE (\S+)", fetch("/metrics"), re.MULTILINE)
    yield "make", re.findall(r"^([a-z-]+):", Path(MAKEFILE).read_text(), re.MULTILINE)


def is_hidden(subject, name):
    """Returns whether the command line accepts a command or flag that its help leaves out."""
    program, *words = subject.split()
    if program != "troupe":
        return False
    result = run(*words, name, "--help")
    return result.returncode == 0 or f"a value is required for '{name} " in result.stderr


def main():
    current = defaultdict(set)
    for subject, names in offered():
        current[subject].update(names)
    lines = [line.split(": ") for line in Path(LIST).read_text().splitlines()]
    promised = [(subject, name) for subject, names in lines for name in names.split()]
    if MODE == "record":
        for subject, name in promised:
            current[subject].add(name)
        subjects = sorted(subject for subject, names in current.items() if names)
        Path(LIST).write_text("".join(f"{it}: {' '.join(sorted(current[it]))}\n" for it in subjects))
        return
    gone = [f"{it}: {name}" for it, name in promised if name not in current[it] and not is_hidden(it, name)]
    if gone:
        sys.exit("\n".join(["These are gone; keep them, if only as aliases:", *gone]))
    print(f"all {len(promised)} names are still there")


main()
