#!/usr/bin/env bash
# title: A write survives the death of its leader
# nodes: 3
# regions: 1
# options: --faults
# timeout: 2m
#
# The script gets a fresh cluster, and passes if it exits with 0. Your own programs find the nodes
# in $TROUPE_URLS. These helpers need curl and jq:
#
#   get|put|post|delete PATH [BODY]    sends a request; sets STATUS and BODY
#   use_node N                         sends later requests to node N
#   expect_status CODE                 checks the last STATUS
#   expect_json FILTER VALUE           checks the result of a jq filter on the last BODY
#   wait_until SECONDS WHAT COMMAND    retries COMMAND until it succeeds
#   fault JSON · undo_faults           breaks something through /v1/faults · undoes all of it
# shellcheck source=scenarios/lib.sh
source "$TROUPE_LIB"

step "write a key"
put /v1/kv/keys/greeting hello
expect_status 200

leader=$(node_that_leads greeting)
step "kill node $leader, which leads it"
use_node $((leader % 3 + 1))
fault "{\"kind\": \"kill\", \"node\": $leader}"

step "the other nodes still have the key"
has_greeting() { get /v1/kv/keys/greeting && expect_json .value hello; }
wait_until 30 "the key can be read" has_greeting

step "node $leader comes back"
undo_faults
wait_ready 60 "$leader"
