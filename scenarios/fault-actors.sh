#!/usr/bin/env bash
# title: Crashed actors are restarted by their supervisors, and an essential one takes its node with it
# nodes: 3
# regions: 1
# options: --faults --fixed-regions
# timeout: 3m
# parallel: yes
source "$(dirname "$0")/lib.sh"

takes_writes() { put /v1/kv/keys/a 1 && expect_status 200; }

step "crash a replica that sleeps"
get '/v1/regions?key=a'
replica=store-1/region-$(jq '.items[0].id' <<<"$BODY")
is_in_state() { get /v1/actors && expect "any(.items[]; .name == \"$replica\" and (.state | test(\"$1\")))"; }
wait_until 60 "the replica sleeps" is_in_state asleep
fault "{\"kind\": \"crash_actor\", \"node\": 1, \"actor\": \"$replica\"}"
wait_until 30 "the replica runs again" has_happened "^$replica on node 1 runs again"
wait_until 30 "the Region takes writes" takes_writes

step "with a duration, it crashes until it is quarantined; the end of the fault releases it"
fault "{\"kind\": \"crash_actor\", \"node\": 1, \"actor\": \"$replica\", \"duration\": \"2m\"}"
wait_until 60 "the replica is quarantined" has_happened 'the verdict is: quarantine'
undo_faults
wait_until 60 "the replica is back" is_in_state 'running|asleep'

step "it is also released if its node is down when the fault ends"
replica=store-3/${replica#*/}
fault "{\"kind\": \"crash_actor\", \"node\": 3, \"actor\": \"$replica\", \"duration\": \"2m\"}"
crashes=$(jq .id <<<"$BODY")
wait_until 60 "the replica is quarantined" has_happened "^$replica .*the verdict is: quarantine"
fault '{"kind": "kill", "node": 3}'
delete "/v1/faults/$crashes" && expect_status 200
undo_faults
is_back() { curl -sf "$(url 3)/v1/actors" | jq -e --arg name "$replica" 'any(.items[]; .name == $name and (.state | test("running|asleep")))'; }
wait_until 60 "the replica is back" is_back

step "a Store cannot do without its log writer, so the node aborts and starts again"
before=$(node_pid 2)
fault '{"kind": "crash_actor", "node": 2, "actor": "store-2/log-writer"}'
wait_until 30 "node 2 starts again" has_happened '^Node 2 starts again'
wait_ready 60 2
[ "$(node_pid 2)" != "$before" ] || fail "the control file has the old process"

step "an actor that does not exist is refused"
post /v1/faults '{"kind": "crash_actor", "node": 1, "actor": "nobody"}'
expect_status 404
