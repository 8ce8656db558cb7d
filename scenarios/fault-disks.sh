#!/usr/bin/env bash
# title: A slow disk loses its leaders, and full disks refuse values but not reads
# nodes: 3
# regions: 1
# options: --faults --fixed-regions
# timeout: 3m
# parallel: yes
source "$(dirname "$0")/lib.sh"

takes_writes() { put /v1/kv/keys/a 1 && expect_status 200; }
leads_not() {
    local leader
    leader=$(node_that_leads a) && [ "$leader" != "$1" ]
}
takes_writes

step "the leader's disk takes 200 ms for each sync"
slow=$(node_that_leads a)
use_node $((slow % 3 + 1))
fault "{\"kind\": \"slow_disk\", \"node\": $slow, \"delay\": \"200ms\"}"
wait_until 60 "node $slow is sick" has_happened "^Node $slow is sick"
wait_until 60 "another node leads" leads_not "$slow"
undo_faults

step "all disks are full"
fault '{"kind": "fill_disk"}'
is_refused() { put /v1/kv/keys/a 2 && expect_json .code DISK_FULL; }
wait_until 30 "a value is refused" is_refused
get /v1/kv/keys/a
expect_json .value 1

step "there is space again"
undo_faults
wait_until 60 "values are accepted" takes_writes
