#!/usr/bin/env bash
# title: The commands in the documents work as written
# nodes: 1
# regions: 1
# timeout: 10m
# parallel: yes
#
# Each document gets a network namespace and nodes of its own. The runner's cluster is not used.
# Set DOCUMENTS="README.md docs/using/api.md" to select some. docs/internals/testing.md explains the markers.
source "$(dirname "$0")/lib.sh"

flags=-rn
! unshare -n true 2>/dev/null || flags=-n
unshare "$flags" true || fail "this scenario needs network namespaces; run it as root, or allow user namespaces"

BENCH=$(dirname "$TROUPE_BIN")/troupe-bench
[ -x "$BENCH" ] || fail "$BENCH has not been built: use make scenario NAME=documents"
mkdir bin
ln -s "$TROUPE_BIN" bin/troupe
ln -s "$BENCH" bin/troupe-bench
printf '%s\n' fail-with-body no-progress-meter show-error >.curlrc
export PATH=$PWD/bin:$PATH CURL_HOME=$PWD no_proxy='*'
export TROUPE__STORAGE__RESERVE=64MiB # as in the demo
unset TROUPE_URL TROUPE_CERTS MAKEFLAGS

[ -n "${DOCUMENTS:-}" ] || python3 "$(dirname "$0")/documents/test_responses.py" unshare "$flags"
exec python3 -u "$(dirname "$0")/documents.py" unshare "$flags"
