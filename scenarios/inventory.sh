#!/usr/bin/env bash
# title: Clerks and nodes are killed during concurrent multi-item orders; nothing is sold twice or lost
# nodes: 3
# regions: 8
# timeout: 3m
source "$(dirname "$0")/lib.sh"
SHOP="$(dirname "$0")/inventory.py"
CLERKS=6
declare -A pids

employ() {
    python3 "$SHOP" clerk "$1" "$TROUPE_SCRATCH" "${NODE_URLS[@]}" &
    pids[$1]=$!
}
answered() { cat "$TROUPE_SCRATCH"/clerk-* 2>/dev/null | wc -l; }
has_answered() { (($(answered) >= $1)); }

step "$CLERKS clerks handle deliveries and orders of up to three items"
python3 "$SHOP" open "${NODE_URLS[@]}"
for ((clerk = 1; clerk <= CLERKS; clerk++)); do employ "$clerk"; done
wait_until 60 "100 orders are processed" has_answered 100

step "clerks are killed in the middle of an order; their successors finish it"
for ((round = 0; round < 12; round++)); do
    clerk=$((RANDOM % CLERKS + 1))
    kill -9 "${pids[$clerk]}"
    wait "${pids[$clerk]}" 2>/dev/null || true
    employ "$clerk"
    wait_until 30 "more orders are processed" has_answered $(($(answered) + 20))
done

step "node 2 is killed too"
kill_node 2
wait_until 60 "orders are processed without node 2" has_answered $(($(answered) + 100))
restart_node 2
wait_ready 60 2

step "the shop closes: the stock matches the orders and deliveries"
touch "$TROUPE_SCRATCH/stop"
for clerk in "${!pids[@]}"; do
    wait "${pids[$clerk]}" || fail "clerk $clerk got an unexpected response"
done
for node in 1 2 3; do
    python3 "$SHOP" check "$TROUPE_SCRATCH" "$(url "$node")" || fail "check failed on node $node"
done
step "done"
