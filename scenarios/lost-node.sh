#!/usr/bin/env bash
# title: The Placement Driver's node is killed for good; all Regions return to three replicas without help
# nodes: 4
# regions: 8
# timeout: 4m
source "$(dirname "$0")/lib.sh"

has_state() {
    ctl store show "$1"
    expect_json .state "$2"
}
is_repaired() {
    ctl regions --limit 1000
    expect "(.items | length) == 17 and (.items | all(.peers | length == 3 and all(.role == \"voter\" and .store != $store)))"
    is_placed
}

step "replace dead replicas after 2 s instead of half an hour"
ctl config set schedule.replace-down-after=2s
import_rows 16000 1000
wait_until 60 "every Region has three replicas" is_placed
victim=$(node_that_leads_pd)
ctl stores
store=$(jq -er ".items[] | select(.node == $(node_id "$victim")) | .id" <<<"$BODY")
use_node $((victim % 4 + 1))
LOAD_PAUSE=0.02 start_load
wait_for_writes 200

step "kill node $victim, with Store $store"
kill_node "$victim"
began=$(now_ms)
wait_until 30 "Store $store is down" has_state "$store" down
wait_until 120 "all Regions are repaired" is_repaired
ctl scheduler show missing-replicas
expect '.succeeded > 0 and .copied_bytes > 0'
step "repaired $(($(now_ms) - began)) ms after the kill: $(jq -r '"\(.succeeded) replicas, \(.copied_bytes) bytes"' <<<"$BODY")"

step "the cluster survives the loss of a second node"
kill_node $(((victim + 1) % 4 + 1))
wait_for_writes 200
wait_until 30 "all Regions have a leader" checksum
stop_load
