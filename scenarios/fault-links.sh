#!/usr/bin/env bash
# title: Links are delayed, thinned and cut; a third node relays around a cut
# nodes: 3
# regions: 1
# options: --faults --fixed-regions
# timeout: 3m
# parallel: yes
source "$(dirname "$0")/lib.sh"

# LEAST_MS CURL_ARGUMENTS: checks that a write succeeds, and takes at least this long.
write_takes() {
    local began
    began=$(now_ms)
    put '/v1/kv/keys/a?timeout=20s' "${@:2}"
    expect_status 200
    (($(now_ms) - began >= $1)) || fail "the write took less than $1 ms"
}
takes_writes() { write_takes 0 1; }
# FIELDS: gives the fault to each of the three links.
all_links() {
    fault "{$1, \"node\": 1}"
    fault "{$1, \"node\": 2, \"peer\": 3}"
}

step "with 100 ms in each direction, a write needs a round trip of 200 ms"
all_links '"kind": "delay_link", "delay": "100ms"'
wait_until 30 "a write is slow" write_takes 200 1
undo_faults

step "at 100 KiB a second, 200 KiB take two seconds"
head -c 204800 /dev/urandom >"$TROUPE_SCRATCH/value"
all_links '"kind": "thin_link", "rate": "100KiB"'
wait_until 60 "a large write is slow" write_takes 1900 "@$TROUPE_SCRATCH/value"
undo_faults

step "nodes 1 and 2 cannot reach each other, and find a way through node 3"
fault '{"kind": "cut_link", "node": 1, "peer": 2}'
wait_until 60 "there is a relay" has_happened 'reaches node [12] through node 3'
for node in 2 1; do
    use_node "$node"
    wait_until 30 "node $node takes writes" takes_writes
done
undo_faults

step "a node that is cut off from all others takes no writes, but they do"
fault '{"kind": "cut_link", "node": 1}'
put '/v1/kv/keys/a?timeout=2s' 2
((STATUS >= 500)) || fail "the write has not failed"
use_node 2
wait_until 60 "node 2 takes writes" takes_writes
undo_faults
use_node 1
wait_until 60 "node 1 takes writes again" takes_writes

step "a node that loses many packets is found sick, and recovers"
fault '{"kind": "thin_link", "node": 3, "loss_percent": 10}'
wait_until 90 "node 3 is sick" has_happened '^Node 3 is sick'
undo_faults
wait_until 60 "node 1 takes writes" takes_writes
