#!/usr/bin/env bash
# title: A real pd-ctl shows and changes the cluster, and is told what to use in place of the other commands
# nodes: 4
# regions: 1
# timeout: 15m
source "$(dirname "$0")/../../../scenarios/lib.sh"

address=$(control '.nodes[0].listeners.tidb')
working=() refused=()
# The keys m and t, as TiKV encodes them.
M=6D00000000000000F8 T=7400000000000000F8

# pd-ctl exits with 0 whatever has happened, so each command is judged by what it prints.
pd() {
    local words
    read -r -a words <<<"$1"
    LAST_REQUEST="pd-ctl $1" STATUS=
    BODY=$("${PD_CTL:?set it to the path of pd-ctl}" -u "$address" "${words[@]}" 2>&1)
}
is_shown() { pd "$1" && expect "$2"; }
is_printed() { pd "$1" && { [[ $BODY == *"$2"* ]] || fail "expected '$2'"; }; }
# COMMAND EXPRESSION: waits until a jq expression is true of the output.
shows() { wait_until 90 "pd-ctl $1 shows $2" is_shown "$@" && working+=("$1"); }
# COMMAND TEXT
prints() { wait_until 90 "pd-ctl $1 prints $2" is_printed "$@" && working+=("$1"); }
# COMMAND: makes a change, which the next line must check.
does() { is_printed "$1" Success && working+=("$1"); }
# COMMAND ADVICE
refuses() { is_printed "$1" "$2" && refused+=("$1"); }

is_ours() {
    local words
    read -r -a words <<<"$1"
    ctl "${words[@]}" && expect "$2"
}
# COMMAND EXPRESSION: waits until `troupe ctl` agrees.
ours() { wait_until 90 "troupe ctl $1 shows $2" is_ours "$@"; }
# FILTER: prints a part of the Region that has the key m.
of_region() { pd "region key $M" && jq -r "$1" <<<"$BODY"; }
# ARGUMENTS EXPRESSION: runs an operator to its end, and checks the Region.
operate() {
    does "operator add $1"
    wait_until 90 "the operator has ended" is_printed "operator check $region" status:SUCCESS
    wait_until 90 "the Region shows $2" is_shown "region $region" "$2"
}
# NAME VALUE KEY OUR_VALUE
sets() {
    does "config set $1 $2"
    ours "config show $3" ".items[0].value | tostring == ($4 | tostring)"
    is_shown "config show" ".schedule + .replication | .[\"$1\"] | tostring == \"$2\""
}
STORES='[.stores[].store.id] | sort'

step "the cluster and its members"
for key in a b c n o p u v w; do put "/v1/kv/keys/$key?keyspace=16777000" value && expect_status 200; done
wait_until 90 "all replicas are placed" is_placed
ctl cluster
shows cluster ".id == $(jq -r .id <<<"$BODY") and .max_peer_count == 3"
shows "cluster status" .is_initialized
prints ping time:
shows health 'map(.health) == [true, true, true, true]'
shows member '.members | map(.name) | sort == ["node-1", "node-2", "node-3", "node-4"]'
shows min-resolved-ts '.min_resolved_ts / 262144000 - now | fabs < 60'
leader=$(node_id "$(node_that_leads_pd)")
shows "member leader show" ".name == \"node-$leader\""
does "member leader resign"
ours cluster ".pd_leader.node != $leader"
does "member leader transfer node-$leader"
ours cluster ".pd_leader.node == $leader"
refuses "member delete name node-2" "troupe ctl store drain"
refuses "member leader_priority node-2 5" "member leader transfer"

step "settings"
shows "config show" '.replication["max-replicas"] == 3'
shows "config show all" '.log.level and .schedule["max-snapshot-count"] == 2'
shows "config show replication" '.["max-replicas"] == 3'
shows "config show schedule" '.["low-space-ratio"] == 0.8 and .["leader-schedule-limit"] > 0'
shows "config show cluster-version" 'startswith("8.")'
shows "config show replication-mode" '.["replication-mode"] == "majority"'
sets max-store-down-time 2h0m0s schedule.replace-down-after '"2h"'
sets split-merge-interval 3h0m0s regions.merge-after '"3h"'
sets low-space-ratio 0.95 schedule.low-space-percent 95
sets max-snapshot-count 3 schedule.snapshots-per-store 3
sets leader-schedule-limit 8 schedule.transfers-per-store 8
sets region-schedule-limit 64 schedule.max-operators 64
sets location-labels zone,host schedule.location-labels '["zone", "host"]'
sets max-replicas 1 cluster.replicas 1
pd "config set max-replicas 3"
does "config set merge-schedule-limit 0"
ours schedulers '.items[] | select(.name == "merge-regions") | .state == "off"'
does "store limit all 120"
ours "config show schedule.snapshot-interval" '.items[0].value == "500ms"'
does "log info"
ours "config show log.level" '.items[0].value == "info"'
shows "store limit" '.["1"]["add-peer"] == 120'
refuses "config set max-merge-region-size 20" regions.split-size
refuses "config set merge-schedule-limit 8" "0 or 16"
refuses "config set hot-region-schedule-limit 0" "scheduler pause balance-hot-region-scheduler"
refuses "config set replica-schedule-limit 0" "troupe ctl scheduler pause"
refuses "config set patrol-region-interval 10ms" "troupe ctl config set"
refuses "config set cluster-version 8.1.0" "troupe ctl cluster"
refuses "config set replication-mode dr-auto-sync" "troupe ctl home"
refuses "config set label-property reject-leader zone a" evict-leader-scheduler
refuses "config show service-middleware" "troupe auth role set"
refuses "resource-manager config controller show" "ALTER RESOURCE GROUP"
refuses "plugin load x" "troupe ctl rule set"
refuses "config show server" "troupe ctl config show"
refuses "config placement-rules disable" "troupe ctl rule"
refuses "store limit 1 5" --snapshot-limit
refuses "store limit all 5 remove-peer" "troupe ctl scheduler pause"

step "schedulers"
shows "scheduler show" 'index("balance-leader-scheduler")'
does "scheduler pause balance-leader-scheduler 3600"
ours schedulers '.items[] | select(.name == "balance-leaders") | .state == "paused"'
shows "scheduler show --status paused" 'index("balance-leader-scheduler") and (index("balance-region-scheduler") | not)'
shows "scheduler describe balance-leader-scheduler" '.status == "paused"'
does "scheduler resume balance-leader-scheduler"
is_shown "scheduler show --status paused" '. == []'
does "scheduler remove balance-hot-region-scheduler"
ours schedulers '[.items[] | select(.name | startswith("hot-")) | .state] == ["off", "off"]'
shows "scheduler show --status disabled" 'index("balance-hot-region-scheduler")'
does "scheduler add balance-hot-region-scheduler"
ours schedulers '[.items[] | select(.name | startswith("hot-")) | .state] == ["on", "on"]'
evicted=$(of_region .leader.store_id)
does "scheduler add evict-leader-scheduler $evicted"
ours stores ".items[] | select(.id == $evicted) | .leaders == 0"
other=$((evicted % 4 + 1))
does "scheduler config evict-leader-scheduler add-store $other"
shows "scheduler config evict-leader-scheduler" ".[\"store-id-ranges\"] | keys == ([\"$evicted\", \"$other\"] | sort)"
does "scheduler config evict-leader-scheduler delete-store $other"
does "scheduler remove evict-leader-scheduler-$evicted"
ours stores 'all(.items[]; .schedule.leader_weight == 1)'
refuses "scheduler add grant-leader-scheduler 1" "troupe ctl rule set"
refuses "scheduler add shuffle-leader-scheduler" "troupe ctl schedulers"
refuses "scheduler add evict-slow-store-scheduler" "troupe ctl scheduler show"
refuses "scheduler add scatter-range-scheduler $M $T name" "troupe ctl scatter"
refuses "scheduler config balance-hot-region-scheduler" "troupe ctl config set"
# From here on, only the commands move replicas and leaders.
ctl config set schedule.balance=false

step "Regions and operators"
first=$(of_region .id)
does "operator add split-region $first --policy=usekey --keys=$M"
shows "region key $M" ".start_key == \"$M\""
region=$(of_region .id)
pd "operator add split-region $region --policy=usekey --keys=$T"
shows region ".regions | map(.start_key) == [\"\", \"$M\", \"$T\"]"
last=$(pd "region key $T" && jq .id <<<"$BODY")
shows "region $region" ".start_key == \"$M\" and .end_key == \"$T\""
shows "region scan" '.count == 3'
shows "region keys $M $T" ".regions | map(.id) == [$region]"
shows "region sibling $region" ".regions | map(.id) == [$first, $last]"
shows "region topversion 2" ".regions | map(.id) | sort == ([$region, $last] | sort)"
shows "region check hist-size" 'map(.count) | add == 3'
shows "region check hist-keys" 'map(.count) | add == 3'
for check in miss-peer extra-peer down-peer pending-peer offline-peer oversized-region; do
    shows "region check $check" '.count == 0'
done
follower=$(of_region '[.peers[].store_id] - [.leader.store_id] | first')
spare=$(of_region '[1, 2, 3, 4] - [.peers[].store_id] | first')
operate "transfer-leader $region $follower" ".leader.store_id == $follower"
shows "region store $follower" ".regions | map(.id) | index($region)"
operate "add-learner $region $spare" ".peers[] | select(.store_id == $spare) | .is_learner"
shows "region check learner-peer" ".regions | map(.id) == [$region]"
operate "remove-peer $region $spare" '.peers | length == 3'
operate "transfer-peer $region $follower $spare" "[.peers[].store_id] | index($spare) and (index($follower) | not)"
operate "add-peer $region $follower" '.peers | length == 4'
is_shown "region check extra-peer" ".regions | map(.id) == [$region]"
pd "operator add remove-peer $region $spare"
prints "operator check $region" status:SUCCESS
shows "operator show" '. == []'
shows "region topconfver 1" ".regions[0].id == $region"
shows "operator history 0" "map(select(contains(\"kind:admin\") and contains(\"region:$region,\"))) | length >= 6"
does "operator add merge-region $last $region"
wait_until 90 "the Regions have merged" is_shown region '.count == 2'
does "operator add split-region $region --policy=scan"
wait_until 90 "the Region has split" is_shown region '.count == 3'
refuses "region check undersized-region" "region check hist-size"
refuses "region topread 3" "troupe ctl hot"
refuses "region topwrite 3" "troupe ctl hot"
refuses "region topcpu 3" "troupe ctl hot"
refuses "region range-holes" "troupe ctl problems"

step "load"
ctl config set schedule.hot-requests=1
head -c 3000000 /dev/zero >"$TROUPE_SCRATCH/large"
put "/v1/kv/keys/large?keyspace=16777000" "@$TROUPE_SCRATCH/large" && expect_status 200
for key in {1..50}; do put "/v1/kv/keys/a$key?keyspace=16777000" value; done
url="$BASE/v1/kv/keys/a?keyspace=16777000"
while sleep 0.05; do curl -sS -o /dev/null -o /dev/null "$url" "$url" && curl -sS -o /dev/null -X PUT -d 1 "$url"; done &
load=$!
shows "hot read" "[.as_leader[].statistics[].region_id] == [$first]"
shows "hot write" "[.as_leader[].statistics[].region_id] == [$first]"
shows "hot store" '.["query-read-rate"] | add > 0'
shows "region topread query 1" ".regions[0].id == $first"
shows "region topwrite query 1" ".regions[0].id == $first"
kill "$load"
shows "region topsize 1" ".regions[0] | .id == $first and .approximate_size >= 3"
shows "region topkeys 1" ".regions[0].id == $first"
refuses "hot history 0 1" "troupe ctl hot"
refuses "hot buckets" "troupe ctl hot"

step "rules and safe points"
cd "$TROUPE_SCRATCH"
jq -n --arg from "$T" '[{group_id: "shop", id: "four", role: "voter", count: 4, start_key: $from, end_key: ""}]' >rules.json
does "config placement-rules save --in rules.json"
ours "rule list" 'any(.items[]; .name | endswith("shop/four"))'
wait_until 90 "the rule holds" is_shown "region key $T" '.peers | length == 4'
shows "config placement-rules show" 'any(.id == "four" and .count == 4)'
shows "config placement-rules rule-group show" 'any(.id == "shop")'
shows "config placement-rules rule-bundle get shop" '.rules | length == 1'
prints "config placement-rules rule-bundle delete shop" OK
ours "rule list" 'all(.items[]; .name | endswith("shop/four") | not)'
refuses "config placement-rules show --region $region" "troupe ctl rule check"
ctl gc barrier set audit --at -1s
shows service-gc-safepoint 'any(.service_gc_safe_points[]; .service_id == "audit")'
prints "service-gc-safepoint delete audit" OK
ours gc 'tostring | contains("audit") | not'
refuses "unsafe remove-failed-stores 4" "troupe recover"

step "keyspaces"
shows "keyspace create shop" '.name == "shop"'
shows "keyspace update-config shop --update team=a" '.config.team == "a"'
shows "keyspace update-state shop DISABLED" '.state == "DISABLED"'
shows "keyspace show name shop" '.config.team == "a" and .state == "DISABLED"'
shows "keyspace list" 'any(.keyspaces[]; .name == "shop")'
refuses "keyspace-group" "troupe ctl cluster"

step "Stores"
shows store "($STORES) == [1, 2, 3, 4] and all(.stores[]; .store.state_name == \"Up\" and .status.uptime)"
ctl stores
shows "store 2" ".store.address == \"$(control ".nodes[$(node_number "$(jq '.items[1].node' <<<"$BODY")") - 1].listeners.tidb")\""
shows "store --state Tombstone" '.count == 0'
does "store label 2 disk=ssd"
ours stores '.items[1].labels.disk == "ssd"'
shows label 'index({key: "disk", value: "ssd"})'
shows "label store disk ssd" "($STORES) == [2]"
prints "label isolation" "label-count:map["
does "store label 2 disk --delete"
ours stores '.items[1].labels.disk == null'
does "store weight 2 2 0.5"
ours stores '.items[1].schedule | .leader_weight == 2 and .region_weight == 0.5'

step "a Store dies, and is deleted"
wait_until 90 "all replicas are placed" is_placed
ctl stores
own=$(jq ".items[] | select(.node == $(node_id 1)) | .id" <<<"$BODY")
dead=$(of_region "[.peers[].store_id] - [$own] | first")
ctl scheduler off misplaced-replicas
does "store delete $dead"
ours stores ".items[] | select(.id == $dead) | .state == \"leaving\""
shows "store --state Offline" "($STORES) == [$dead]"
is_shown "region check offline-peer" '.count > 0'
does "store cancel-delete $dead"
ours stores 'all(.items[]; .state == "up")'
ctl scheduler on misplaced-replicas
ctl stores
kill_node "$(node_number "$(jq ".items[] | select(.id == $dead) | .node" <<<"$BODY")")"
shows "store check disconnected" "($STORES) == [$dead]"
wait_until 90 "a node is unhealthy" is_shown health 'map(select(.health | not)) | length == 1'
wait_until 90 "its replicas are down" is_shown "region check down-peer" '.count > 0'
pd "store delete $dead"
wait_until 180 "it is a tombstone" is_shown "store --state Tombstone" "($STORES) == [$dead]"
does "store remove-tombstone"
ours stores "all(.items[]; .id != $dead or .state == \"removed\")"

step "${#working[@]} commands work, and ${#refused[@]} are refused with advice"
