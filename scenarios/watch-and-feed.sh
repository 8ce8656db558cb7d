#!/usr/bin/env bash
# title: 1,000 watchers and three feeds miss nothing under kills, splits and leader changes; then a switch-over
# nodes: 3
# regions: 2
# options: --set cluster.raw-history=true
# timeout: 240s
source "$(dirname "$0")/lib.sh"
ulimit -n "$(ulimit -Hn)"
primary=$(IFS=, && echo "${NODE_URLS[*]}")

step "start a standby cluster, and feeds to it, to files and to a webhook"
post /v1/kv/put "$(jq -nc '{items: [range(100; 150) | {key: "acct/\(tostring[1:])", value: "100"}]}')"
import_rows 200 100
start_node --grpc "127.0.0.1:$(free_port)" --set cluster.raw-history=true
wait_ready 60 4
troupe feed --name standby --to-cluster "$(url 4)" --initial
hook=$(free_port)
troupe feed --name hook --to "http://127.0.0.1:$hook/events" --prefix acct/ --detach
expect_json .location "http://127.0.0.1:$hook"
troupe feed --name files --to events --prefix acct/ --interval 300ms
"$TROUPE_BIN" --url "$primary" --output ndjson kv watch --prefix acct/ --from "$(jq -r .created.ts <<<"$BODY")" \
    >"$TROUPE_SCRATCH/printed" 2>/dev/null &

step "start transfers and watchers"
touch "$TROUPE_SCRATCH/acknowledged"
python3 "$(dirname "$0")/watchers.py" "$TROUPE_SCRATCH" 1000 "$hook" "${NODE_URLS[@]:0:3}" &
watchers=$!
wait_for_writes 40

# The standby applies whole transactions, so its accounts always add up.
check_standby() {
    BASE=$(url 4) get '/v1/kv/scan?prefix=acct/'
    expect_json '[.items[].value | tonumber] | add' 5000
}

step "split the accounts"
for key in acct/10 acct/25 acct/40; do
    get "/v1/regions?key=$key"
    post "/v1/regions/$(jq .items[0].id <<<"$BODY")/split?wait=20s" "{\"keys\":[\"$key\"]}"
    expect_status 200
    wait_for_writes 10
    check_standby
done

step "kill the feeds' node, until another takes over the feed to the standby"
kill_node 1
use_node 2
wait_until 40 "another node runs the feed" job_is standby '.node != 1 and .lag_ms < 5000'
check_standby
restart_node 1
wait_ready 60 1

step "pause a feed, and kill a leader"
troupe job pause files
leader=$(node_that_leads acct/30)
kill_node "$leader"
use_node $((leader % 3 + 1))
wait_for_writes 40
troupe kv delete-range --space raw --hex --start 10 --end 80 --yes
check_standby
restart_node "$leader"
wait_ready 60 "$leader"
troupe job resume files

step "the watchers, the webhook, the files and the command line all agree with the history"
touch "$TROUPE_SCRATCH/stop"
wait "$watchers" || fail "a watcher or the webhook disagrees with the history"
troupe job delete hook
troupe job finish files
is_history() { jq -r 'select(.key) | "\(.ts) \(.key) \(.value)"' "$@" | diff - "$TROUPE_SCRATCH/history"; }
is_history "$(dirname "$TROUPE_CONTROL")"/cluster/node-1/data/files/events/*.ndjson
wait_until 20 "the command line has printed every change" is_history "$TROUPE_SCRATCH/printed"

step "switch over: the writers have stopped, so finish the feed and start one in the other direction"
everything() { use_node "$1" && echo "$(exported kv); $(exported raw)"; }
troupe kv put last write
troupe job finish standby
fails_with "already done" --url "$BASE" job finish standby
[ "$(everything 1)" = "$(everything 4)" ] || fail "the clusters differ: $(everything 1) and $(everything 4)"
use_node 4
troupe feed --name back --to-cluster "$primary"
troupe kv put first write
troupe kv put --space raw first write
are_equal() { [ "$(everything 1)" = "$(everything 4)" ]; }
wait_until 20 "the old primary follows the new one" are_equal

fails_with "its own feed" --url "$BASE" feed --to-cluster "$BASE"

step "a watched key that expires is reported within seconds"
"$TROUPE_BIN" --url "$BASE" kv watch brief --from -1s >"$TROUPE_SCRATCH/brief" 2>&1 &
troupe kv put brief life --ttl 100ms
wait_until 10 "the watch reports the expiry" grep -q 'expire  *brief' "$TROUPE_SCRATCH/brief"
kill $(jobs -p)
step "done"
