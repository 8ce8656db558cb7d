#!/usr/bin/env bash
# title: Sessions are kept alive while leaders are killed; none expires early or late
# nodes: 3
# regions: 4
# timeout: 3m
# parallel: yes
source "$(dirname "$0")/lib.sh"

uses() { grep -c "^used" "$TROUPE_SCRATCH/sessions" || true; }
has_used() { (($(uses) >= $1)); }
has_expired() { (($(grep -c "^gone" "$TROUPE_SCRATCH/sessions" || true) == $1)); }
# Leases sort after all user keys.
node_that_leads_leases() { node_that_leads 😀; }
finds_leader() { "node_that_leads_$1" >"$TROUPE_SCRATCH/leader"; }

step "twelve users log in, each with a 6 s session and three keys that share a lease"
touch "$TROUPE_SCRATCH/sessions"
python3 "$(dirname "$0")/sessions.py" "$TROUPE_SCRATCH" "${NODE_URLS[@]}" &
users=$!
wait_until 30 "sessions are in use" has_used 100

for what in pd leases; do
    wait_until 30 "some node leads $what" finds_leader "$what"
    victim=$(cat "$TROUPE_SCRATCH/leader")
    step "kill -9 node $victim, which leads $what; the users continue on the other nodes"
    kill_node "$victim"
    use_node $((victim % 3 + 1))
    wait_until 30 "sessions are still in use" has_used $(($(uses) + 200))
    restart_node "$victim"
    wait_ready 60 "$victim"
done

step "six users crash at random; their keys expire while the others' stay"
touch "$TROUPE_SCRATCH/crash"
wait_until 40 "six sessions have expired" has_expired 6

step "the other users stop sending keep-alives; their sessions and leases expire"
touch "$TROUPE_SCRATCH/stop"
wait "$users" || fail "a session expired too early or too late"
has_expired 12 || fail "not every user saw its session expire"
slowest=$(awk '$1 == "gone" { if ($2 > most) most = $2 } END { print most }' "$TROUPE_SCRATCH/sessions")
step "all sessions expired, the slowest $slowest s after its last keep-alive"
