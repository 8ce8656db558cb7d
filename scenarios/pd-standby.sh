#!/usr/bin/env bash
# title: In a cluster with many Stores, a new PD leader knows the Regions that have not reported to it
# nodes: 3
# regions: 1
# timeout: 3m
# parallel: yes
source "$(dirname "$0")/lib.sh"

# EXPRESSION: checks the Region that starts at far/.
far_region() {
    get '/v1/regions?space=kv&start=far/&limit=1'
    expect ".items[0] | .range.start == \"far/\" and $1"
}
is_pd_leader() { [ "$(node_that_leads_pd)" = "$1" ]; }

step "put the prefix far/ on a fourth node alone"
ctl config set schedule.balance=false
join_node --label far=yes
fourth=$!
ctl rule set test/far --prefix far/ --voters 1:far --yes
wait_until 60 "it is there" far_region '[.peers[].store] == [4] and .leader.store == 4'

step "a fifth node brings 29 small Stores, so PD's leader begins to copy its routes"
disks=()
for disk in {2..29}; do disks+=(--data "$TROUPE_SCRATCH/disk-$disk"); done
join_node "${disks[@]}" --set storage.reserve=0 --set storage.log-file=1MiB

step "kill the fourth node, and move PD's leader"
kill -9 "$fourth"
new=$(($(node_that_leads_pd) % 3 + 1))
ctl stores
ctl region transfer-leader 1 --store "$(jq ".items[] | select(.node == $(node_id "$new")) | .id" <<<"$BODY")"
wait_until 20 "node $new leads PD" is_pd_leader "$new"

step "the Region cannot report, but the new leader knows where it is"
wait_until 10 "it is listed" far_region '[.peers[].store] == [4] and .leader == null'
