#!/usr/bin/env bash
# title: Nodes are killed, paused and restarted under load; a real node offers no faults
# nodes: 3
# regions: 1
# options: --faults --fixed-regions
# timeout: 3m
# parallel: yes
source "$(dirname "$0")/lib.sh"

states_are() { get /v1/faults/timeline && expect_json '[.nodes[].state] | join(" ")' "$1"; }
LOAD_PAUSE=0.02 start_load

step "kill node 2 until the fault is undone"
fault '{"kind": "kill", "node": 2}'
id=$(jq .id <<<"$BODY")
is_gone "$(node_pid 2)" || fail "node 2 is still running"
get /v1/faults
expect_json '.items[].about' 'Kill node 2'
wait_for_writes 20
delete "/v1/faults/$id"
expect_json .active false
wait_ready 60 2

step "pause node 3 for three seconds"
fault '{"kind": "pause", "node": 3, "duration": "3s"}'
if curl -s --max-time 0.5 "$(url 3)/livez"; then fail "node 3 responds"; fi
wait_until 30 "the pause has ended" states_are 'running running running'
wait_ready 60 3

step "node 1 restarts itself, but responds first"
before=$(node_pid 1)
fault '{"kind": "restart", "node": 1}'
use_node 2
wait_until 60 "node 1 starts again" has_happened '^Node 1 starts again'
wait_ready 60 1
[ "$(node_pid 1)" != "$before" ] || fail "node 1 has its old process"

step "a node that was killed by hand stays down until it is restarted"
kill_node 3
wait_until 30 "the demo has noticed" has_happened '^Node 3 has exited'
states_are 'running running down'
post /v1/faults '{"kind": "pause", "node": 3}'
expect_status 400
fault '{"kind": "restart", "node": 3}'
wait_ready 60 3
wait_for_writes 20
stop_load 1 2 3

step "one node always remains to undo the faults"
fault '{"kind": "pause", "node": 1}'
fault '{"kind": "pause", "node": 3}'
post /v1/faults '{"kind": "kill", "node": 2}'
expect_status 400

step "a signal to the demo undoes them too"
read -r _ _ _ demo _ <"/proc/$(node_pid 2)/stat"
kill -USR1 "$demo"
wait_until 30 "the pauses have ended" states_are 'running running running'

step "a node from \`troupe start\` has no such route, even with the configuration of a demo"
kill_node 3
restart_node 3
wait_ready 60 3
use_node 3
get /v1/faults
expect_status 404
post /v1/faults '{"kind": "kill", "node": 1}'
expect_status 404
get /openapi.json
expect '.paths | keys | all(contains("fault") | not)'
fails_with 'can start its nodes' demo --as-node "$(control '.nodes[2].command[3]')"
