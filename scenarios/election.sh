#!/usr/bin/env bash
# title: Leaders die one after another and are quickly replaced, although candidates keep locking the key
# nodes: 3
# regions: 4
# timeout: 2m
# parallel: yes
source "$(dirname "$0")/lib.sh"

step "eight candidates compete to lead; each winner dies and its 3 s lease expires"
python3 "$(dirname "$0")/election.py" "$TROUPE_SCRATCH" "${NODE_URLS[@]}" || fail "a dead leader was not replaced"
slowest=$(awk '{ if ($2 > most) most = $2 } END { print most }' "$TROUPE_SCRATCH/terms")
step "every leader was replaced; the slowest takeover took $slowest s"
