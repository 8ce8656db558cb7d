# Shared by the scenarios that generate clients; source this file first.
# shellcheck shell=bash
HERE=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# shellcheck source=scenarios/lib.sh
source "$HERE/../lib.sh"

# Prints the path of a virtual environment for a requirements file. It is cached between runs.
virtual_environment() {
    local version folder
    version=$(cat "$1" <(python3 --version) | sha256sum)
    folder="${XDG_CACHE_HOME:-$HOME/.cache}/troupe/python-${version:0:16}"
    if [ ! -e "$folder/complete" ]; then
        rm -rf "$folder"
        python3 -m venv "$folder" >&2
        "$folder/bin/pip" install --quiet --disable-pip-version-check --no-deps -r "$1" >&2
        touch "$folder/complete"
    fi
    printf '%s' "$folder"
}
