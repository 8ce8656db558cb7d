#!/usr/bin/env bash
# title: A clock jumps by a day, and the cluster keeps the right time
# nodes: 3
# regions: 1
# options: --faults --fixed-regions
# timeout: 3m
# parallel: yes
source "$(dirname "$0")/lib.sh"

wrong_clocks() { get /v1/clocks && expect "[.items[] | select(.wrong).node] == $1"; }
put '/v1/kv/keys/a?ttl=1h' 1

step "node 2 believes that it is tomorrow"
fault '{"kind": "shift_clock", "node": 2, "shift": "1d"}'
wait_until 60 "its clock is found wrong" wrong_clocks '[2]'

step "a key with an hour to live is still there"
use_node 2
get /v1/kv/keys/a
expect '.ttl_ms > 3000000'

step "the clock is set right"
undo_faults
wait_until 60 "no clock is wrong" wrong_clocks '[]'
