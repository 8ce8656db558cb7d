#!/usr/bin/env bash
# title: No part of any request takes much more memory or CPU time than its size suggests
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
step "send long text or many empty items in every field of every gRPC method"
attack messages "$(control '.nodes[0].grpc')"
