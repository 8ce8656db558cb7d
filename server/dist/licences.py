#!/usr/bin/env python3
"""Prints the licences and notices of other people's code in the binary. Equal texts appear once."""

import json
import pathlib
import re
import subprocess
import zipfile

ROOT = pathlib.Path(__file__).resolve().parents[2]
NOTICE = re.compile(r"^(licen[cs]es?|copying|copyright|notice|unlicense)\b|\.license\.txt$", re.IGNORECASE)
CODE = (".rs", ".c", ".h", ".py", ".js", ".jsx", ".ts")


def output(*command):
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def linked_packages():
    """Returns the server's own crates and all that they depend on at run time."""
    host = output("rustc", "--print", "host-tuple").strip()
    metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", host))
    packages = {package["id"]: package for package in metadata["packages"]}
    dependencies = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
    found = [key for key, package in packages.items() if package["name"] == "troupe-server"]
    for key in found:
        for dependency in dependencies[key]:
            if dependency["pkg"] not in found and any(it["kind"] is None for it in dependency["dep_kinds"]):
                found.append(dependency["pkg"])
    # This build dependency holds the API reference's scripts, which end up in the binary.
    found += [key for key, package in packages.items() if package["name"] == "utoipa-swagger-ui-vendored"]
    return sorted((packages[key] for key in set(found)), key=lambda package: (package["name"], package["version"]))


def notices(folder):
    """Yields the notices below a folder, including those of bundled libraries such as RocksDB."""

    def is_notice(path):
        return NOTICE.search(path.name) and path.suffix not in CODE and not {"test", "tests"} & set(path.parts)

    for path in sorted(folder.rglob("*")):
        if path.is_file() and is_notice(path.relative_to(folder)):
            yield path.read_bytes()
        elif path.suffix == ".zip" and zipfile.is_zipfile(path):
            with zipfile.ZipFile(path) as archive:
                yield from (archive.read(name) for name in archive.namelist() if is_notice(pathlib.PurePath(name)))


def main():
    print("Troupe contains the Rust standard library (MIT OR Apache-2.0), GCC's C++ library")
    print("(GPL-3.0-or-later WITH GCC-exception-3.1) and these packages. Where one offers")
    print("a choice, Troupe uses a permissive licence: RocksDB under Apache-2.0, and LZ4 under BSD-2-Clause.\n")
    owners = {}
    for package in linked_packages():
        name = f"{package['name']} {package['version']}"
        if package["source"]:
            authors = ", ".join(package["authors"])
            print(f"{name}: {package['license'] or 'see below'}" + (f"; by {authors}" if authors else ""))
        for text in notices(pathlib.Path(package["manifest_path"]).parent):
            owners.setdefault(text.decode(errors="replace").strip(), set()).add(name)
    for text, names in owners.items():
        print(f"\n{'=' * 79}\nFrom {', '.join(sorted(names))}:\n\n{text}")


main()
