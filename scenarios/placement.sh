#!/usr/bin/env bash
# title: Rules, weights, schedulers and settings are changed while the cluster runs
# nodes: 3
# regions: 1
# timeout: 4m
# parallel: yes
source "$(dirname "$0")/lib.sh"

# KEY EXPRESSION: checks the Region that holds the key.
region_of() {
    ctl regions --key "$1"
    expect ".items[0] | $2"
}
# KEY EXPRESSION: checks a key of the configuration.
setting() {
    ctl config show "$1"
    expect ".items[0] | $2"
}
is_logging_debug() { grep -q '"level":"DEBUG"' "$TROUPE_SCRATCH/node-4.log"; }

step "a node joins in the zone eu, while balancing is paused"
ctl scheduler pause balance-regions --for 10m
expect_json .state paused
join_node --label zone=eu
put /v1/kv/keys/eu/anna hello
wait_until 30 "every Region has three replicas" is_placed

step "ask what a rule for the prefix eu/ would move"
RULE=(shop/eu --prefix eu/ --voters 1:zone=eu --voters 2 --learners 1 --leaders zone=eu)
is_possible() {
    ctl rule set "${RULE[@]}" --dry-run
    expect '[.items[].changes[].request.kind] | contains(["split", "add-learner", "transfer-leader"])'
    expect '.items | all(.obstacle == null)'
}
wait_until 30 "the new Store can take part" is_possible
"$TROUPE_BIN" --url "$BASE" ctl rule set "${RULE[@]}" --dry-run

step "set the rule: the prefix gets a Region of its own, which is led from the new Store"
ctl rule set "${RULE[@]}"
wait_until 60 "the rule is met" region_of eu/anna \
    '.range == {space: "kv", start: "eu/", end: "eu0"} and .leader.store == 4
     and ([.peers[].role] | sort) == ["learner", "voter", "voter", "voter"]'
get /v1/kv/keys/eu/anna
expect_json .value hello
ctl operators
expect '.items | any(.origin == "learners" and (.purpose | length > 0))'

step "a leader weight of 0 overrides the rule's preference"
ctl store set 4 --leader-weight 0
wait_until 30 "the leader has moved" region_of eu/anna '.leader.store != 4'

step "a node's labels change while it runs, and the rule's replica follows"
ctl store label 1 zone=eu
ctl store label 4 'rack= 7,ssd=yes' --remove 'disk, zone'
get /v1/stores/4
expect '.labels == {rack: "7", ssd: "yes"}'
wait_until 60 "Store 1 leads" region_of eu/anna '.leader.store == 1'

step "remove the rule, and go down to one replica and back"
ctl rule remove shop/eu
ctl config set cluster.replicas=1 --yes
wait_until 60 "the Region has one replica" region_of zebra '.peers | length == 1'
ctl config set cluster.replicas=3
wait_until 60 "the Region has three replicas" region_of zebra '[.peers[].role] == ["voter", "voter", "voter"]'

step "plan a change without making it"
ctl regions --key zebra
ctl region transfer-leader "$(jq '.items[0].id' <<<"$BODY")" --store "$(jq '.items[0].peers[0].store' <<<"$BODY")" --dry-run
expect_json .state planned
ctl scatter --prefix eu/

step "a mistyped name removes no rule"
request DELETE /v1/placement/rules/shop/ue
expect_status 404

step "an invalid setting is refused with a reason"
put /v1/config '{"settings": {"schedule.cooldwon": "1m"}}'
expect_status 400
expect '.detail | contains("did you mean `schedule.cooldown`")'

step "the log level changes at once, and a limit when the node restarts"
ctl config set log.level=debug limits.batch-keys=77
setting limits.batch-keys '.value == 77 and .source == "cluster" and .needs_restart'
wait_until 30 "node 4 logs at the new level" is_logging_debug
ctl config unset log.level
wait_until 30 "node 2 has saved the setting" grep -q batch-keys "$(control '.nodes[1].data')/settings.json"
kill_node 2
restart_node 2
wait_ready 60 2
use_node 2
get /v1/limits
expect_json .batch_keys 77
wait_until 30 "the setting is in effect" setting limits.batch-keys '.needs_restart == false'
ctl config history
expect '.items[0] | .key == "log.level" and .from == "debug" and .to == null'

step "a node that cannot write its copy of the settings goes on serving"
mkfifo "$(control '.nodes[1].data')/settings.new"
ctl config set schedule.tolerance-percent=6 log.level=debug
has_debug_lines() {
    get '/v1/log?limit=500'
    expect 'any(.items[]; .level == "debug")'
}
wait_until 30 "node 2 logs at the new level" has_debug_lines
ctl config unset log.level

step "a node that joins later starts with the setting"
join_node
use_node 5
get /v1/limits
expect_json .batch_keys 77
