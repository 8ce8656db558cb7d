#!/usr/bin/env bash
# title: Nodes are killed at every step of an ingestion and of a range drop; replicas stay equal and lose nothing
# nodes: 3
# regions: 1
# options: --fixed-regions
# timeout: 10m
# parallel: yes
source "$(dirname "$0")/lib.sh"

step "restart the nodes with a library that can stop a thread at a system call"
cc -shared -fPIC -O1 -o "$TROUPE_SCRATCH/faulty_disk.so" "$(dirname "$0")/../tests/real/src/nemesis/faulty_disk.c" -ldl
wait_until 60 "every Region has its replicas" is_placed
for node in 1 2 3; do kill_node "$node"; done
python3 "$(dirname "$0")/bulk_crashes.py"
