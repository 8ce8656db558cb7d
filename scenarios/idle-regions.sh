#!/usr/bin/env bash
# title: A thousand idle Regions fall asleep, serve reads in their sleep, and survive their leader
# nodes: 3
# regions: 500
# timeout: 3m
# options: --fixed-regions
source "$(dirname "$0")/lib.sh"
REGIONS=1000

# NAME: prints the sum of a metric on the current node.
metric() {
    get /metrics
    awk -v name="$1" '$1 == name || index($1, name "{") == 1 { sum += $2 } END { print sum + 0 }' <<<"$BODY"
}
all_sleep() {
    local node
    for node in "$@"; do
        use_node "$node"
        (($(metric troupe_actors_asleep) >= REGIONS)) || return 1
    done
}
all_have_leaders() {
    local node sum=0
    for node in "$@"; do
        use_node "$node"
        sum=$((sum + $(metric troupe_leaders)))
    done
    ((sum > REGIONS))
}

step "write one key, and wait until every replica sleeps"
put /v1/raw/keys/greeting hello
expect_status 200
wait_until 60 "every replica sleeps" all_sleep 1 2 3
get "/v1/actors?state=asleep&limit=1"
expect_json '.items[0].state' asleep

step "a read is served at once, and wakes nobody"
get "/v1/raw/keys/greeting"
expect_json .value hello
all_sleep 1 2 3 || fail "the read woke a replica"

victim=$(node_that_leads greeting raw)
survivors=($((victim % 3 + 1)) $(((victim + 1) % 3 + 1)))
use_node "$victim"
step "kill -9 node $victim, which leads $(metric troupe_leaders) Regions"
kill_node "$victim"
began=$(now_ms)
wait_until 30 "every Region has a leader" all_have_leaders "${survivors[@]}"
step "every Region has a leader again after $(($(now_ms) - began)) ms, without a request"
use_node "${survivors[0]}"
put /v1/raw/keys/greeting again
expect_status 200
wait_until 60 "the others sleep again" all_sleep "${survivors[@]}"

step "restart node $victim; it catches up, and then sleeps too"
restart_node "$victim"
wait_ready 60 "$victim"
use_node "$victim"
get "/v1/raw/keys/greeting?consistency=follower"
expect_json .value again
wait_until 60 "every replica sleeps" all_sleep 1 2 3
step "done"
