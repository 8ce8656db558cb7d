#!/usr/bin/env bash
# title: No field of any request takes much more memory than its text
# nodes: 1
# regions: 1
# timeout: 4m
# parallel: yes
source "$(dirname "$0")/lib.sh"

step "send huge and deeply nested values in every field that the OpenAPI document lists"
python3 "$(dirname "$0")/large_bodies.py" "$BASE" "$(node_pid 1)"
