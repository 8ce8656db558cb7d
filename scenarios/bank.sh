#!/usr/bin/env bash
# title: Money moves between accounts in many Regions while leaders are killed; the total never changes
# nodes: 3
# regions: 8
# timeout: 4m
source "$(dirname "$0")/lib.sh"
CLIENTS="$(dirname "$0")/transactions.py"

finds_leader() { node_that_leads 0/account/00 >"$TROUPE_SCRATCH/leader"; }
no_lock_is_left() {
    post /v1/locks/resolve '{}'
    get /v1/locks
    expect_status 200
    expect '.items == [] and .next_cursor == null'
}

step "six clients run single-request and interactive transfers in every mode; two sum all accounts"
touch "$TROUPE_SCRATCH/acknowledged"
python3 "$CLIENTS" bank "$TROUPE_SCRATCH" "${NODE_URLS[@]}" &
clients=$!
wait_until 60 "100 transfers are acknowledged" has_acknowledged 100

for round in 1 2; do
    wait_until 30 "the Region of the first account has a leader" finds_leader
    victim=$(cat "$TROUPE_SCRATCH/leader")
    count=$(acknowledged)
    step "round $round: kill -9 node $victim, which leads the first account, after $count transfers"
    use_node $((victim % 3 + 1))
    kill_node "$victim"
    wait_until 60 "the clients make progress" has_acknowledged $((count + 100))
    step "restart node $victim"
    restart_node "$victim"
    wait_ready 60 "$victim"
    wait_until 60 "the clients still make progress" has_acknowledged $(($(acknowledged) + 100))
done

step "the clients stop"
touch "$TROUPE_SCRATCH/stop"
wait "$clients" || fail "a snapshot was inconsistent, or a client got an unexpected response"

step "each node has the right total, every acknowledged transfer, and no rejected ones"
for node in 1 2 3; do
    python3 "$CLIENTS" check-bank "$TROUPE_SCRATCH" "$(url "$node")" || fail "check failed on node $node"
done

step "locks left behind by the killed nodes expire"
wait_until 60 "no locks remain" no_lock_is_left
step "done"
