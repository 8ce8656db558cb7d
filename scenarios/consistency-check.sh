#!/usr/bin/env bash
# title: Replicas compare checksums while clients write, and one that is down is reported as not checked
# nodes: 3
# regions: 1
# timeout: 120s
# parallel: yes
source "$(dirname "$0")/lib.sh"

check() { request POST "/v1/regions/$1/consistency-check" && expect_status 200; }
is_consistent() { check "$1" && expect_json .verdict consistent; }

step "write short and long values to both spaces"
rows=$(jq -cn '{items: [range(200) | {key: "row/\(.)", value: ("x" * (. * 5 + 1))}]}')
declare -A region
for space in kv raw; do
    post "/v1/$space/put" "$rows"
    expect_status 200
    get "/v1/regions?space=$space&key=row"
    region[$space]=$(jq -er '.items[0].id' <<<"$BODY")
done

step "all replicas agree, even while the rows are overwritten"
(
    until [ -e "$TROUPE_SCRATCH/stop" ]; do
        for space in kv raw; do post "/v1/$space/put" "$(sed "s/xx/$RANDOM/g" <<<"$rows")"; done
    done
) &
writer=$!
for _ in 1 2 3; do
    for id in "${region[@]}"; do
        is_consistent "$id"
        expect '(.replicas | length == 3) and (.replicas | map(.checksum) | unique | length == 1)'
        expect '.replicas | all(.result == "agrees" and .rows >= 200)'
    done
done
touch "$TROUPE_SCRATCH/stop"
wait "$writer"

step "so do the replicas of the system Region"
"$TROUPE_BIN" ctl region check 1

step "a replica that is down is not checked, and the command says so in its exit code"
leader=$(node_that_leads row raw)
victim=$((leader % 3 + 1))
use_node "$leader"
kill_node "$victim"
is_incomplete() { check "$1" && expect_json .verdict incomplete; }
wait_until 30 "the check runs without node $victim" is_incomplete "${region[raw]}"
code=0
"$TROUPE_BIN" --url "$BASE" ctl region check "${region[raw]}" || code=$?
[ "$code" = 6 ] || fail "expected exit code 6, got $code"

step "it agrees again after a restart, and no replica was ever blamed"
post /v1/raw/put "$(sed s/xx/y/g <<<"$rows")"
expect_status 200
restart_node "$victim"
for id in "${region[@]}"; do
    wait_until 30 "Region $id is consistent" is_consistent "$id"
done
get /metrics
grep -q '^troupe_checksum_mismatches_total{.*} 0$' <<<"$BODY" || fail "a mismatch was counted"
grep -q '^troupe_consistency_checks_total{.*"incomplete"} [1-9]' <<<"$BODY" || fail "no check was counted"
step "done"
