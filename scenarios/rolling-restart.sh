#!/usr/bin/env bash
# title: A rolling restart fails no request of a client that lists all nodes
# nodes: 3
# regions: 16
# options: --fixed-regions
# timeout: 4m
# parallel: yes
source "$(dirname "$0")/lib.sh"
CLIENT=(python3 "$(dirname "$0")/rolling_restart.py")
ALL=$(IFS=, && echo "${NODE_URLS[*]}")

most_sleep() {
    get /metrics
    awk '/^troupe_actors_asleep/ { sum += $2 } END { exit sum < 16 }' <<<"$BODY"
}
use_command_line() {
    until [ -e "$TROUPE_SCRATCH/stop" ]; do
        "$TROUPE_BIN" --url "$ALL" kv put --space raw busy/command-line value >/dev/null 2>"$TROUPE_SCRATCH/cli" ||
            fail "$(<"$TROUPE_SCRATCH/cli")"
        sleep 0.3
    done
}
# COUNT: succeeds if all twelve clients have written since there were this many writes, or have ended.
all_wrote_after() {
    (($(tail -n "+$(($1 + 1))" "$TROUPE_SCRATCH/acknowledged" | sort -u | wc -l) == 12)) || is_gone "$clients"
}
keeps_serving() {
    wait_until 60 "every client has written" all_wrote_after "$(acknowledged)"
    is_running "$clients" || fail "a request failed"
}

step "start clients that never repeat a request; most Regions stay idle and fall asleep"
wait_until 60 "most replicas sleep" most_sleep
touch "$TROUPE_SCRATCH/acknowledged"
"${CLIENT[@]}" run "$TROUPE_SCRATCH" "${NODE_URLS[@]}" &
clients=$!
use_command_line &
command_line=$!
keeps_serving

first=$(node_that_leads_pd)
for turn in 0 1 2; do
    node=$(((first - 1 + turn) % 3 + 1))
    step "restart node $node; node $(node_that_leads_pd) leads PD"
    pid=$(node_pid "$node")
    kill -TERM "$pid"
    wait_until 30 "node $node has stopped" is_gone "$pid"
    "${CLIENT[@]}" wake "$turn" "${NODE_URLS[@]}"
    keeps_serving
    restart_node "$node"
    wait_ready 60 "$node"
done

step "every request has succeeded, and has taken effect exactly once"
touch "$TROUPE_SCRATCH/stop"
wait "$clients" || fail "a request failed"
wait "$command_line" || fail "the command line failed"
echo "  $(acknowledged) writes, each read back"
