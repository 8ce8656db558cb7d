#!/usr/bin/env bash
# title: Queries call WebAssembly modules, and a hostile module fails only its own query
# nodes: 3
# regions: 4
# options: --tls
# timeout: 5m
#
# Set FLOOD_SECONDS=30 P99_FACTOR=2 on a quiet machine to check the goal.
source "$(dirname "$0")/lib.sh"
HERE=$(dirname "$0")
seconds=${FLOOD_SECONDS:-2}

# Queries and the compiler run at a low priority, so they are slow on a busy machine.
query() { BODY=$("$TROUPE_BIN" --url "$BASE" --timeout 60s --output json query "$@"); }
upload() { "$TROUPE_BIN" --timeout 30s module put "$@" >/dev/null; }

step "upload a module through one node, and call it through the others"
post /v1/kv/put "$(jq -n '{items: {"1": 7, "a": 42, "z": 91} | to_entries | map(.value = {json: {n: .value}})}')"
expect_status 200
digest=sha256:$(sha256sum <"$HERE/modules/lists.wat" | cut -d ' ' -f 1)
upload lists "$HERE/modules/lists.wat" --digest "$digest"
for node in 2 3; do
    use_node "$node"
    query --select 'wasm.lists.of(key, json.n)' --explain
    expect '.rows == [[["1", 7]], [["a", 42]], [["z", 91]]]'
    expect_json .explain.modules.lists "$digest"
done

if [ -d "$(rustc --print target-libdir --target wasm32-unknown-unknown 2>/dev/null || true)" ]; then
    step "build the Rust example, and use it as a filter, a map and an aggregate"
    rustc --edition 2024 --target wasm32-unknown-unknown --crate-type cdylib -O -C lto -C strip=symbols "$HERE/modules/numbers.rs"
    upload numbers numbers.wasm
    query --where '!wasm.numbers.is_prime(json.n)' --select 'wasm.numbers.hex(json.n)'
    expect '.rows == [["2a"], ["5b"]]'
    query --agg 'wasm.numbers.gcd(json.n * 2)'
    expect '.rows == [[14]]'
else
    step "skip the Rust example, which needs: rustup target add wasm32-unknown-unknown"
fi

step "an endless loop, endless growth, a trap and a huge output each fail their query"
upload hostile "$HERE/modules/hostile.wat"
declare -A reasons=([spin]="out of fuel" [grow]="memory limit" [trap]="unreachable" [flood]="more than 1 MiB")
for function in "${!reasons[@]}"; do
    fails_with "${reasons[$function]}" --timeout 60s query --prefix a --where "wasm.hostile.$function(key)"
done

step "read at a steady pace"
"$TROUPE_BIN" auth role set reader --read raw: --read kv:
"$TROUPE_BIN" auth user set reader --role reader
token=$("$TROUPE_BIN" auth token create reader)
# The attackers get the same user as the good client, which has no limits.
export TOKENS="$token $token $token"
put /v1/raw/keys/hello world
normal=$(python3 "$HERE/floods.py" read "$BASE" "$seconds")

step "do the same while eight clients call those functions without pause"
chrt --idle 0 python3 "$HERE/floods.py" attack modules "$BASE" &
attacker=$!
wait_until 60 "the attack has begun" test -e modules.resisted
attacked=$(python3 "$HERE/floods.py" read "$BASE" "$seconds")

step "profile the node during the attack, because both profiles and traps use signals"
request POST '/v1/profile/cpu?seconds=1'
expect_status 200
touch stop
wait "$attacker" || fail "a hostile query succeeded"

step "p99 of a read: $normal ms normally, $attacked ms under attack"
# The goal is a factor of 2. On a shared machine, p99 varies more than that without any attack.
awk "BEGIN { exit !($attacked < ${P99_FACTOR:-10} * $normal) }" || fail "p99 has grown too much"

step "delete the hostile module; the others still work"
"$TROUPE_BIN" module delete hostile
fails_with "does not exist" module get hostile
"$TROUPE_BIN" module list
query --where '42 in wasm.lists.of(json.n)' --select key
expect '.rows == [["a"]]'
wait_ready 30 1 2 3
