#!/usr/bin/env bash
# title: A busy replica's last steps are saved and replayed offline, and a node is profiled
# nodes: 3
# regions: 1
# timeout: 2m
# parallel: yes
source "$(dirname "$0")/lib.sh"

debug() { "$TROUPE_BIN" --url "$BASE" debug "$@"; }
# FILE PATTERN
expect_line() { grep -qE "$2" "$TROUPE_SCRATCH/$1" || fail "$1 has no line that matches $2"; }

step "save the recording of the busiest replica on node 2, through node 1"
LOAD_PREFIX=secret/ start_load
wait_for_writes 1000
actor=$(curl -sS "$(url 2)/v1/actors?kind=region_peer&sort=handled" | jq '.items[0].id')
BODY=$(debug record "$actor" --node "$(node_id 2)" --output json)
expect_json .replayable true
file=$(jq -r .file <<<"$BODY")

step "replay it: keys and values appear only on request"
debug replay "$file" >"$TROUPE_SCRATCH/replay"
tail -n 12 "$TROUPE_SCRATCH/replay"
expect_line replay '^All steps match the recording'
expect_line replay '\* committed [0-9]+ → [0-9]+'
! grep -q secret "$TROUPE_SCRATCH/replay" || fail "the replay shows a key"
debug replay "$file" --show-data >"$TROUPE_SCRATCH/replay"
expect_line replay secret/

step "a CPU profile names the functions at work"
debug profile cpu --seconds 3 --folded >"$TROUPE_SCRATCH/cpu"
expect_line cpu ';[a-z_]+ \((runtime|transport|replica|client)/src/.* [0-9]+$'
stop_load

step "a heap profile finds the writes that an open transaction holds in memory"
post /v1/txns '{}'
txn=$(jq -r .txn <<<"$BODY")
debug profile heap --seconds 2 >"$TROUPE_SCRATCH/heap" &
profile=$! key=0
while kill -0 "$profile" 2>/dev/null && ((key++ < 60)); do
    # Each value is larger than the interval between samples, so even a few on a busy machine show up.
    printf '{"ops":[{"put":{"key":"%s","value":"%0530000d"}}]}' "$key" 0 >"$TROUPE_SCRATCH/put"
    post "/v1/txns/$txn/ops" "@$TROUPE_SCRATCH/put"
    expect_status 200
done
wait "$profile"
head -n 6 "$TROUPE_SCRATCH/heap"
expect_line heap '^[1-9][0-9]* KiB allocated'
expect_line heap '/src/'
