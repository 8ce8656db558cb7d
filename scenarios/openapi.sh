#!/usr/bin/env bash
# title: A generated client parses every transaction result; responses to random requests, with and without a token, conform to OpenAPI
# nodes: 3
# regions: 4
# options: --tls --set http.anonymous-per-second=0
# timeout: 10m
#
# Set FUZZ_SECONDS=600 FUZZ_SEED=7 to fuzz for longer and with different requests.
source "$(dirname "$0")/openapi/lib.sh"
FUZZ_SECONDS=${FUZZ_SECONDS:-60}

step "install the generator and schemathesis"
VENV=$(virtual_environment "$HERE/requirements.txt")
export PATH="$VENV/bin:$PATH"

step "generate a Python client from the node's OpenAPI document"
get /openapi.json
expect_status 200
printf '%s' "$BODY" >"$TROUPE_SCRATCH/openapi.json"
openapi-python-client generate --path "$TROUPE_SCRATCH/openapi.json" --meta none \
    --output-path "$TROUPE_SCRATCH/troupe_client" >"$TROUPE_SCRATCH/generator.log" 2>&1 ||
    fail "the generator failed: $(tail -n 30 "$TROUPE_SCRATCH/generator.log")"
# The generator does not support NDJSON, so it warns about imports and diffs.
skipped=$(grep '^WARNING' "$TROUPE_SCRATCH/generator.log" | grep -cEv '/(import|diff) within' || true)
[ "$skipped" = 0 ] || fail "the generator left something out: $(cat "$TROUPE_SCRATCH/generator.log")"

"$TROUPE_BIN" auth user set fuzzer --role admin
TROUPE_TOKEN=$("$TROUPE_BIN" auth token create fuzzer)
export TROUPE_TOKEN

step "use the client to run a transaction with every kind of result"
PYTHONPATH=$TROUPE_SCRATCH python3 "$HERE/client.py" "$BASE"

# SECONDS [ARGS]
fuzz() {
    SCHEMATHESIS_HOOKS=$HERE/hooks.py schemathesis run "$BASE/openapi.json" --no-color --tls-verify "$TROUPE_CERTS/ca.crt" \
        --max-time "$1" --seed "${FUZZ_SEED:-1}" --generation-database none "${@:2}" >schemathesis.log 2>&1 ||
        fail "$(cat schemathesis.log)"
    tail -n 12 schemathesis.log
}
cp "$HERE/schemathesis.toml" "$TROUPE_SCRATCH"
cd "$TROUPE_SCRATCH"

step "send random requests to all operations for $FUZZ_SECONDS s"
fuzz "$FUZZ_SECONDS" --header "Authorization: Bearer $TROUPE_TOKEN"
"$TROUPE_BIN" auth whoami >/dev/null

step "send more without a token"
fuzz $((FUZZ_SECONDS / 6))

step "the cluster is still ready"
wait_ready 60 1 2 3
step "done"
