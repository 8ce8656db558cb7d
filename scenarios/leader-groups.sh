#!/usr/bin/env bash
# title: PD moves the leaders of Regions that share transactions to one Store, and says why
# nodes: 3
# regions: 8
# options: --fixed-regions
# timeout: 4m
source "$(dirname "$0")/lib.sh"
CLIENTS="$(dirname "$0")/transactions.py"

# LEAST MOST: the accounts, whose keys start with 0 to u, are led from this many nodes.
are_led_from() {
    local first nodes
    for first in 0 B u; do node_that_leads "$first/account"; done >"$TROUPE_SCRATCH/leaders"
    nodes=$(sort -u "$TROUPE_SCRATCH/leaders" | wc -l)
    (($(wc -l <"$TROUPE_SCRATCH/leaders") == 3 && nodes >= $1 && nodes <= $2))
}
is_in_place() {
    ctl scheduler show group-leaders
    expect '.verdict | test("share transactions in 1 group")'
    are_led_from 1 1
}

step "six clients move money between Regions, and hot-writes spreads the leaders"
ctl scheduler pause group-leaders --for 10m
ctl config set schedule.balance=true schedule.hot-requests=1
touch "$TROUPE_SCRATCH/acknowledged"
python3 "$CLIENTS" bank "$TROUPE_SCRATCH" "${NODE_URLS[@]}" &
clients=$!
wait_until 60 "100 transfers are acknowledged" has_acknowledged 100
wait_until 60 "several nodes lead accounts" are_led_from 2 3

step "group-leaders resumes, and gathers them"
ctl scheduler on group-leaders
wait_until 90 "one node leads all accounts" is_in_place
ctl operators
expect '[.items[] | select(.origin == "group-leaders") | .purpose | test("gathers on Store")] | any'

step "the total has not changed"
touch "$TROUPE_SCRATCH/stop"
wait "$clients" || fail "a snapshot was inconsistent, or a client got an unexpected response"
python3 "$CLIENTS" check-bank "$TROUPE_SCRATCH" "$(url 1)" || fail "the check failed"
