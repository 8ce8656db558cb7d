#!/usr/bin/env bash
# title: A range loses its only replica and is given up; its Store is shut out when it returns
# nodes: 3
# regions: 1
# options: --fixed-regions --set gc.interval=1s --set gc.safe-point-trust=5s
# timeout: 3m
# parallel: yes
source "$(dirname "$0")/lib.sh"

scratch_is() { get '/v1/regions?key=tmp/a' && expect ".items[0] | $1"; }
has_replicas() { ctl stores && expect "[.items[].regions] | sort == $1"; }
has_collected() { get /v1/gc && expect ".gc_safe_point and .gc_safe_point != $1"; }

step "keep one replica of tmp/, away from the Placement Driver's leader"
put /v1/placement/rules/shop/tmp '{"prefix":"tmp/","replicas":[{"count":1}]}'
wait_until 60 "tmp/ has one replica" scratch_is '.peers | length == 1'
wait_until 60 "the other two are deleted" has_replicas '[4, 4, 5]'
lost=$(node_that_leads tmp/a)
scratch_is .leader
store=$(jq .items[0].leader.store <<<"$BODY")
use_node $((lost % 3 + 1))
if [ "$(node_that_leads_pd)" = "$lost" ]; then
    post /v1/regions/1/transfer-leader "{\"store\":$((store % 3 + 1))}"
    has_moved() { local node && node=$(node_that_leads_pd) && [ "$node" != "$lost" ] && scratch_is .leader; }
    wait_until 60 "another node leads" has_moved
fi
troupe kv put a kept
troupe kv put tmp/a lost
troupe recover give-up --stores "$store" --yes
expect '.ranges == []'

step "its node dies, and the Region is listed as down"
kill_node "$lost"
wait_until 60 "it is listed without a leader" scratch_is '.leader == null and (.down | length) == 1'
wait_until 60 "the other Regions have leaders" troupe recover give-up --dry-run
troupe recover give-up --dry-run
expect ".stores == [$store] and [.ranges[].range] == [{space: \"kv\", start: \"tmp/\", end: \"tmp0\"}]"
"$TROUPE_BIN" --url "$BASE" recover give-up --dry-run

step "nothing is given up without naming the Store, confirming, and the right plan"
fails_with "name it in --stores" --url "$BASE" recover give-up --yes
fails_with "Add --yes" --url "$BASE" recover give-up --stores "$store" </dev/null
delete /v1/lost-ranges
expect_status 400
delete '/v1/lost-ranges?plan=1'
expect_json .code OPERATOR_CONFLICT

step "give it up: the range is empty and takes writes, and garbage collection goes on"
troupe recover give-up --stores "$store" --yes
get '/v1/kv/keys/tmp%2Fa?timeout=25s'
expect_json .code KEY_NOT_FOUND
troupe kv put tmp/a new
troupe recover give-up --stores "$store" --yes
expect '.ranges == []'
get /v1/gc
wait_until 60 "the safe point moves" has_collected "$(jq .gc_safe_point <<<"$BODY")"
get /v1/audit
expect "any(.items[]; .detail // \"\" | contains(\"Stores [$store]\"))"

step "the lost node returns, and exits"
restart_node "$lost"
wait_until 60 "it has exited" is_gone "$(node_pid "$lost")"
grep accidents.md "$TROUPE_SCRATCH/node-$lost.log" || fail "it did not say why"
get /v1/kv/keys/tmp%2Fa
expect_json .value new
get /v1/kv/keys/a
expect_json .value kept
