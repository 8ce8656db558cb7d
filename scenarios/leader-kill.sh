#!/usr/bin/env bash
# title: The leader's node is killed twice with kill -9 under load; no acknowledged write is lost
# nodes: 3
# regions: 8
# timeout: 3m
source "$(dirname "$0")/lib.sh"

# The cluster must accept writes again within this many seconds of a node dying. With the demo's
# fast clock, an election takes up to two.
SERVES_WITHIN=10

finds_leader() { node_that_leads "$1" raw >"$TROUPE_SCRATCH/leader"; }
# Writes one key in each part of the key space, so that every Region is covered.
takes_writes() {
    local byte
    for byte in 00 10 20 2c 38 44 50 5c 68 74 80 90 a0 b0 c0 d0 e0 f0; do
        put "/v1/raw/keys/${byte}70726f6265?kenc=hex&timeout=2s" alive
        expect_status 200
    done
}

step "start eight writers, each with its own keys"
start_load
wait_for_writes 500

for round in 1 2; do
    wait_until 30 "the Region of 0/load has a leader" finds_leader 0/load/
    victim=$(cat "$TROUPE_SCRATCH/leader")
    survivor=$((victim % 3 + 1))
    use_node "$survivor"
    count=$(acknowledged)

    step "round $round: kill -9 node $victim, the leader, after $count acknowledged writes"
    kill_node "$victim"
    began=$(now_ms)
    wait_until "$SERVES_WITHIN" "the other nodes accept writes to every Region" takes_writes
    step "all Regions accept writes again after $(($(now_ms) - began)) ms"
    wait_until 30 "the writers make progress" has_acknowledged $((count + 500))

    step "restart node $victim"
    restart_node "$victim"
    wait_ready 60 "$victim"
    wait_for_writes 500
done

step "stop the writers, and read every acknowledged write back from each node"
stop_load 1 2 3
step "done"
