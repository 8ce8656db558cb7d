#!/usr/bin/env bash
# title: A fourth node joins and receives snapshots, an old node is drained and removed; the data is unchanged
# nodes: 3
# regions: 8
# options: --fixed-regions
# timeout: 5m
# parallel: yes
source "$(dirname "$0")/lib.sh"

ROWS=20000

store_of_node() {
    get /v1/stores
    jq -er ".items[] | select(.node == $1 and .state != \"removed\") | .id" <<<"$BODY"
}
stores_alive() {
    get /v1/stores
    expect "[.items[] | select(.state == \"up\" and .alive)] | length == $1"
}
# Prints the number of replicas on a Store, according to the Placement Driver.
replicas_on() {
    get "/v1/regions?limit=1000&store=$1"
    expect_status 200
    jq -er '.items | length' <<<"$BODY"
}
has_no_replicas() { [ "$(replicas_on "$1")" = 0 ]; }
# Requests the move unless it is done. Callers retry, since another change may be in progress.
is_moved() {
    get "/v1/regions/$1"
    expect_status 200
    if ! jq -e ".peers | any(.store == $new) and all(.store != $old)" <<<"$BODY" >/dev/null; then
        post "/v1/regions/$1/move-peer?wait=30s" "{\"from\": $old, \"to\": $new}"
        expect_status 200
        expect_json .state succeeded
    fi
}
is_removed() {
    delete "/v1/stores/$1"
    expect_status 200
}
is_same() { [ "$(checksum)" = "$before" ]; }

step "import $ROWS rows over the whole space"
import_rows "$ROWS" 100
before=$(checksum)
step "$before"

step "a fourth node joins"
join_node
wait_until 30 "four Stores are alive" stores_alive 4
get /v1/cluster
new_node=$(jq -er ".nodes[] | select(\"http://\" + .http == \"$(url 4)\") | .id" <<<"$BODY")
new=$(store_of_node "$new_node")
old_node=$(node_id 3)
old=$(store_of_node "$old_node")
step "Store $new has joined and will replace Store $old"

step "move replicas by hand: each is copied to Store $new as a snapshot"
moved=0
for key in 01 41 c1; do
    get "/v1/regions?space=raw&key=$key&kenc=hex"
    region=$(jq -er '.items[0].id' <<<"$BODY")
    jq -e ".items[0].peers | any(.store == $old)" <<<"$BODY" >/dev/null || continue
    wait_until 60 "Region $region moves" is_moved "$region"
    moved=$((moved + 1))
done
((moved > 0)) || fail "no Region has a replica on Store $old"
[ "$(checksum)" = "$before" ] || fail "the data changed: $BODY"

step "drain Store $old: its remaining replicas move automatically"
request PATCH "/v1/stores/$old" -H 'Content-Type: application/json' --data-binary '{"state": "leaving"}'
expect_status 202
wait_until 120 "Store $old has no replicas" has_no_replicas "$old"

step "remove Store $old, and stop its node"
wait_until 60 "Store $old is removed" is_removed "$old"
get "/v1/stores/$old"
[ "$STATUS" = 404 ] || expect_json .state removed
kill "$(node_pid 3)"
wait_until 30 "node 3 stops" is_gone "$(node_pid 3)"

step "the data is unchanged on every remaining node"
for node in 1 2 4; do
    use_node "$node"
    wait_until 30 "node $node returns the same checksum" is_same
done

step "the data survives the loss of one more node"
kill_node 2
use_node 4
wait_until 30 "the surviving nodes return the same checksum" is_same
put /v1/raw/keys/after-all alive
expect_status 200
step "done"
