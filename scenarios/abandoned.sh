#!/usr/bin/env bash
# title: An abandoned transaction does not block others for long, whether it goes idle or its node is killed
# nodes: 3
# regions: 8
# timeout: 2m
# parallel: yes
source "$(dirname "$0")/lib.sh"

begin_with_lock() {
    post /v1/txns "{\"mode\":\"pessimistic\",\"ttl\":\"$1\"}"
    expect_status 201
    TXN=$(jq -r .txn <<<"$BODY")
    post "/v1/txns/$TXN/ops" "{\"ops\":[{\"put\":{\"key\":\"$2\",\"value\":\"abandoned\"}}]}"
    expect_status 200
}
takes_write() {
    put "/v1/kv/keys/$1?timeout=2s" next
    expect '.key == "'"$1"'"'
}
state_is() {
    get "/v1/txns/$1"
    expect_json .state "$2"
}
no_lock_is_left() {
    get /v1/locks
    expect_status 200
    expect '.items == [] and .next_cursor == null'
}

step "a transaction locks a key and its client goes away: the idle timeout rolls it back"
begin_with_lock 2s idle
wait_until 20 "the transaction is rolled back" state_is "$TXN" rolled_back
put /v1/kv/keys/idle next
expect_status 200
post "/v1/txns/$TXN/commit" ''
expect_status 410
expect_json .code TXN_EXPIRED

step "a second transaction locks a key, and its node is killed"
use_node 3
begin_with_lock 10m locked
use_node 1
get /v1/locks
expect '[.items[].key] == ["locked"]'
put '/v1/kv/keys/locked?timeout=3s' next
expect_status 409
expect_json .code LOCK_WAIT_TIMEOUT
kill_node 3
began=$(now_ms)
wait_until 60 "the lock expires and the next write succeeds" takes_write locked
step "the key was free again after $(($(now_ms) - began)) ms"

step "the client tries to commit through another node and learns that the transaction expired"
use_node 2
post "/v1/txns/$TXN/commit" ''
expect_status 410
expect_json .code TXN_EXPIRED
state_is "$TXN" rolled_back
get /v1/kv/keys/locked
expect_json .value next

step "node 3 restarts and reports the same outcome"
restart_node 3
wait_ready 60 3
use_node 3
wait_until 20 "node 3 reports the rollback" state_is "$TXN" rolled_back
wait_until 60 "no locks remain" no_lock_is_left
step "done"
