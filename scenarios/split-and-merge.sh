#!/usr/bin/env bash
# title: A Region is split and merged by hand; the history says why, and a trace shows how
# nodes: 3
# regions: 1
# options: --set regions.merge-after=2s
# timeout: 90s
# parallel: yes
source "$(dirname "$0")/lib.sh"

show() { "$TROUPE_BIN" ctl "$@" --url "$BASE"; }
region_of() { get "/v1/regions?key=$1" && jq -er '.items[0].id' <<<"$BODY"; }
# Checks the start keys of the transactional space's Regions.
starts_are() {
    get /v1/regions
    expect "[.items[].range | select(.space == \"kv\") | .start] == $1"
}
every_node_reads_all_keys() {
    local node
    for node in 1 2 3; do
        use_node "$node"
        get /v1/kv/scan
        expect_json '[.items[].key] | join(" ")' 'apple kiwi mango plum'
    done
}
# TRACE ENTRIES: checks that the trace shows this many log entries being committed and applied everywhere.
shows_entries() {
    get "/v1/traces/$1"
    expect 'any(.spans[]; .name == "AdminRequest") and any(.spans[]; .kind == "network")'
    expect "[.spans[] | select(.kind == \"commit\")] | length >= $2"
    expect '[.spans[] | select(.name == "ApplyCommitted") | .to.node] | unique | length == 3'
    expect '[.spans[] | select(.to.kind == "store") | .to.node] | unique | length == 3'
}

step "a new cluster has one Region for each space"
for key in apple kiwi mango plum; do
    put "/v1/kv/keys/$key" fruit
    expect_status 200
done
starts_are '[null]'
first=$(region_of apple)

step "split it at three keys at once"
post "/v1/regions/$first/split?wait=30s" '{"keys":["p","k","m"]}'
expect_status 200
expect_json .state succeeded
wait_until 10 "all four Regions are listed" starts_are '[null, "k", "m", "p"]'
show regions
every_node_reads_all_keys

step "a key outside the Region is rejected"
post "/v1/regions/$first/split" '{"keys":["z"]}'
expect_json .code BAD_PARAMETER

step "the history names the split's trace"
get /v1/regions/history
expect '.items[0] | .kind == "split" and .keys == ["k", "m", "p"] and .cause == "requested"'
trace=$(jq -r '.items[0].trace' <<<"$BODY")
wait_until 10 "the trace shows the split on every node" shows_entries "$trace" 1
show traces "$trace"

step "merge the first Region with its right neighbour, and the last with its left one"
show region merge "$first" --wait 30s
show region merge "$(region_of plum)" --with "$(region_of mango)" --wait 30s
starts_are '[null, "m"]'
every_node_reads_all_keys

step "a merge takes four log entries, all in one trace"
get '/v1/regions/history?limit=1'
expect '.items[0] | .kind == "merge" and .keys == ["p"] and .cause == "requested"'
trace=$(jq -r '.items[0].trace' <<<"$BODY")
wait_until 10 "the trace shows the merge on every node" shows_entries "$trace" 4

step "the last boundary is pinned; once it is unpinned, the two small Regions merge by themselves"
get /v1/boundaries
expect_json '[.items[].key] | join(" ")' m
show boundary unpin m
wait_until 40 "one Region is left" starts_are '[null]'
every_node_reads_all_keys
get /v1/regions/history
expect '[.items[].cause] == ["small", "requested", "requested", "requested"]'
show region history
step "done"
