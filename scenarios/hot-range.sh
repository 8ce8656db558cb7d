#!/usr/bin/env bash
# title: One prefix takes all the load; its Region is split and the parts are spread over the Stores
# nodes: 3
# regions: 4
# options: --fixed-regions
# timeout: 4m
source "$(dirname "$0")/lib.sh"

# Prints the writes per second over the next 2,000 writes.
throughput() {
    local first began
    first=$(acknowledged) began=$(now_ms)
    wait_for_writes 2000
    echo $((($(acknowledged) - first) * 1000 / ($(now_ms) - began)))
}
is_one_hot_region() {
    ctl hot
    expect '.items | length == 1'
}
is_spread() {
    ctl stores
    expect '[.items[].schedule.leader_load] | min > 0 and max <= add * 0.55'
    jq -c '[.items[].schedule.leader_load]' <<<"$BODY" >"$TROUPE_SCRATCH/loads"
}

step "eight writers use the prefix hot/"
ctl config set schedule.hot-requests=10
LOAD_PREFIX=hot/ start_load
wait_until 30 "PD lists the hot Region" is_one_hot_region
before=$(throughput)

step "switch on splits by load and the scheduler hot-writes, while the cluster runs"
ctl scheduler off balance-leaders
ctl config set schedule.balance=true regions.split-requests=$((before / 3)) regions.split-load-for=1s
began=$SECONDS
wait_until 120 "every Store serves a part of the load" is_spread
step "requests per second on each Store after $((SECONDS - began)) s: $(cat "$TROUPE_SCRATCH/loads")"
ctl region history
expect '.items | any(.cause == "load")'
ctl scheduler show hot-writes
expect '.succeeded + .running > 0'

step "$before writes per second before, $(throughput) after; the nodes share this machine's cores"
stop_load
