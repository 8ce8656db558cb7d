#!/usr/bin/env bash
# title: PD's leader is moved and then killed, with the timers of production; timestamps keep increasing
# nodes: 3
# regions: 8
# options: --set raft.tick=1s --set raft.support=2500ms
# timeout: 3m
source "$(dirname "$0")/lib.sh"

# Gets a timestamp, however long that takes, and checks that it is the highest so far.
next_timestamp() {
    get "/v1/ts?timeout=20s"
    expect_status 200
    local ts=${BODY#*\"ts\":\"}
    ts=${ts%%\"*}
    ((ts > ${last:-0})) || fail "timestamp $ts follows $last"
    last=$ts
}
store_of() {
    ctl stores
    jq ".items[] | select(.node == $(node_id "$1")) | .id" <<<"$BODY"
}

next_timestamp
old=$(node_that_leads_pd)
new=$((old % 3 + 1))
store=$(store_of "$new")
use_node $((new % 3 + 1))

step "move PD's leader from node $old to node $new"
began=$(now_ms)
post /v1/regions/1/transfer-leader "{\"store\": $store}"
leads() { [ "$(node_that_leads_pd)" = "$1" ]; }
wait_until 20 "node $new leads PD" leads "$new"
next_timestamp
took=$(($(now_ms) - began))
step "it issues timestamps $took ms after the request"
((took < 4000)) || fail "that is too slow"

step "kill -9 node $new"
began=$(now_ms)
kill_node "$new"
next_timestamp
took=$(($(now_ms) - began))
step "another node issues timestamps after $took ms, which includes the rest of raft.support (2.5 s)"
((took < 6000)) || fail "that is too slow"
