#!/usr/bin/env bash
# title: One wrong clock does not move the cluster's time, and a cluster that was a year ahead recovers
# nodes: 1
# regions: 1
# timeout: 4m
# parallel: yes
source "$(dirname "$0")/lib.sh"

LIBRARY=$(find /usr/lib /usr/lib64 -maxdepth 3 -name libfaketimeMT.so.1 -print -quit 2>/dev/null || true)
[[ -n $LIBRARY ]] || fail "this scenario needs libfaketime"
YEAR_MS=$((365 * 86400000))

# NODE OFFSET. The file is replaced at once, because the node may be reading it.
set_clock() {
    echo "$2" >"$TROUPE_SCRATCH/clock"
    mv "$TROUPE_SCRATCH/clock" "$TROUPE_SCRATCH/clock-$1"
}
# OFFSET [ARGS]: starts a node whose wall clock is off by this much.
start_with_clock() {
    local node=$((${#NODE_URLS[@]} + 1))
    set_clock "$node" "$1"
    LD_PRELOAD=$LIBRARY FAKETIME_TIMESTAMP_FILE=$TROUPE_SCRATCH/clock-$node FAKETIME_CACHE_DURATION=1 \
        FAKETIME_DONT_FAKE_MONOTONIC=1 start_node --grpc "127.0.0.1:$(free_port)" "${@:2}"
}
clocks_show() { get /v1/clocks && expect "$1"; }
is_today() { expect "($1 | .[:19] + \"Z\" | fromdate) - now | fabs < 300"; }
lives_a_month() { get "$1" && expect '.ttl_ms / 86400000 | round == 30'; }

step "back up a healthy cluster"
put '/v1/kv/keys/old?ttl=30d' v
troupe backup create healthy

step "found another on a machine that is a year ahead"
folder=$(dirname "$TROUPE_CONTROL")/cluster/node-1/data/files
start_with_clock +365d --set cluster.raw-history=true --set "jobs.directory=$folder"
wait_ready 60 2
use_node 2
get /v1/ts
expect_status 200

step "two nodes with the right time join, and outvote it"
start_with_clock +0 --join "${BASE#http://}"
start_node --grpc "127.0.0.1:$(free_port)" --join "${BASE#http://}"
for node in 4 3 2; do
    wait_ready 120 "$node"
    use_node "$node"
    wait_until 60 "the time is set back" clocks_show ".timestamp_shift_ms > $YEAR_MS * 0.99"
    wait_until 60 "the wrong clock is named" clocks_show '[.items[] | select(.wrong).node] == [1]'
done
get /metrics
grep -Eq '^troupe_clock_offset_seconds 3153[56]' <<<"$BODY" || fail "the metric does not show the offset"
grep -q "clock is 365 days ahead" "$TROUPE_SCRATCH/node-2.log" || fail "the node has not warned"

step "a restore, TTLs and dates are right, even through the wrong machine"
troupe restore healthy
lives_a_month /v1/kv/keys/old
put '/v1/raw/keys/a?ttl=30d' v
put '/v1/kv/keys/a?ttl=30d' first
is_today .committed_at
first_at=$(jq -r .committed_at <<<"$BODY")
use_node 3
lives_a_month /v1/raw/keys/a
lives_a_month /v1/kv/keys/a
get /v1/ts
put /v1/kv/keys/a second
get "/v1/kv/keys/a?at=$first_at"
expect '.value == "first"'
get /v1/kv/keys/a?at=2020-01-01T00:00:00Z
expect '.detail | contains("a-clock-is-wrong")'

step "a backup holds the raw key"
troupe backup create shifted
troupe backup inspect shifted
expect '.rows == 3'
is_today .latest.time

step "the first clock is corrected, and another jumps back"
set_clock 2 +0
set_clock 3 -365d
wait_until 60 "the wrong clock is named" clocks_show '[.items[] | select(.wrong).node] == [2]'
get /v1/clocks
is_today .time
put '/v1/raw/keys/b?ttl=30d' v
use_node 4
lives_a_month /v1/raw/keys/b
