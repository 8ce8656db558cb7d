#!/usr/bin/env bash
# title: An import waits for a busy node, but not for a silent one
# nodes: 1
# regions: 1
# timeout: 120s
# parallel: yes
source "$(dirname "$0")/lib.sh"

# More than the sockets' buffers hold.
truncate -s 64M rows
# MODE: imports into a stand-in for a node, and writes the output and the exit code to MODE.log.
import_into() {
    local port server code=0
    port=$(free_port)
    python3 "$(dirname "$0")/busy_importer.py" "$port" "$1" >"$1.server" &
    server=$!
    wait_until 30 "the server listens" test -s "$1.server"
    "$TROUPE_BIN" --url "127.0.0.1:$port" kv import rows >"$1.log" 2>&1 || code=$?
    echo "exit $code" >>"$1.log"
    kill "$server" 2>/dev/null || true
}
import_into busy &
import_into silent &
wait

step "a node may read nothing for long, if it reports progress"
grep -q '^exit 0' busy.log || fail "the import has failed: $(cat busy.log)"

step "the client gives up on a silent node, and says how to continue"
grep -q 'stopped responding' silent.log || fail "expected an error: $(cat silent.log)"
grep -q '^to continue.* --resume abcd' silent.log || fail "expected a token: $(cat silent.log)"
step "done"
