#!/usr/bin/env bash
# title: Decoding or refusing a hostile request takes little memory and CPU time
# nodes: 1
# regions: 1
# timeout: 6m
# parallel: yes
source "$(dirname "$0")/lib.sh"

attack() { python3 "$(dirname "$0")/costly_requests.py" "$1" "$2" "$(node_pid 1)"; }

step "send long text in every parameter and header of the JSON API"
attack heads "$BASE"
step "send huge and deeply nested values in every field that the OpenAPI document lists"
attack bodies "$BASE"
step "send long text or many empty items in each list and string of gRPC's request types"
attack messages "$(control '.nodes[0].grpc')"
