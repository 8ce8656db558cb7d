#!/usr/bin/env bash
# title: The reply to a commit is lost; a repeated transfer happens twice, unless it has an idempotency key
# nodes: 3
# regions: 1
# options: --faults --fixed-regions
# timeout: 3m
# parallel: yes
source "$(dirname "$0")/lib.sh"

TRANSFER='{"then": [{"add": {"key": "ada", "by": -10}}, {"add": {"key": "bob", "by": 10}}]}'
bob_has() { get /v1/kv/keys/bob && expect_json .value "$1"; }
# CURL_ARGUMENTS: sends the transfer, gets no response, and sends it again.
transfer_twice() {
    fault '{"kind": "lose_reply"}'
    post /v1/txn "$TRANSFER" "$@"
    expect_status 000
    post /v1/txn "$TRANSFER" "$@"
    expect_status 200
}

step "without a key, Bob is paid twice"
transfer_twice
bob_has 20

step "with a key, he is paid once"
transfer_twice -H 'Idempotency-Key: invoice-1'
bob_has 30

step "reads and steps keep their replies, and only the commit loses its own"
fault '{"kind": "lose_reply"}'
post /v1/txn '{"then": [{"get": {"key": "bob"}}]}'
expect_status 200
post /v1/txns '{}'
txn=/v1/txns/$(jq -r .txn <<<"$BODY")
post "$txn/ops" '{"ops": [{"put": {"key": "bob", "value": "0"}}]}'
expect_status 200
post "$txn/commit" ''
expect_status 000
bob_has 0
get /v1/faults
expect '.items == []'
