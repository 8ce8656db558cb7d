#!/usr/bin/env bash
# title: While one node catches up, another is still needed: it says so, and puts off its stop
# nodes: 3
# regions: 1
# options: --fixed-regions --set snapshot.chunk=64KiB --set snapshot.rate-per-second=64KiB --set raft.log-keep-entries=10
# timeout: 4m
# parallel: yes
source "$(dirname "$0")/lib.sh"

log_of() { echo "$(dirname "$(control ".nodes[$1 - 1].data")")/log.txt"; }
is_listed() { get /v1/problems && expect '.items | any(.kind == "replicas_behind" and .node == 3)'; }
is_cut() {
    get "/v1/regions/$region"
    expect "[.replicas[].first_index | values | tonumber] | min > $last + 1"
}

step "in a healthy cluster, any node can stop"
ctl node can-stop 3 --wait 60s
expect '.can_stop and .node == 3'
fails_with "there is no node 9" --url "$BASE" ctl node can-stop 9
fails_with "name the node" --url "$BASE,$(url 2)" ctl node can-stop

step "node 3 misses more than the log keeps"
get '/v1/regions?space=raw&key=big'
region=$(jq '.items[0].id' <<<"$BODY")
get "/v1/regions/$region"
last=$(jq '[.replicas[].last_index | values | tonumber] | max' <<<"$BODY")
kill_node 3
fails_with "Store 3 on node 3 does not respond" --url "$BASE" ctl node can-stop 2 --wait 3s
head -c 256K /dev/urandom >"$TROUPE_SCRATCH/value"
write() { put "/v1/raw/keys/big$1" "@$TROUPE_SCRATCH/value" && expect_status 200; }
for number in {1..40}; do wait_until 60 "a write succeeds" write "$number"; done
wait_until 90 "the log is cut" is_cut

step "it is ready long before it has caught up"
restart_node 3
wait_ready 60 3
wait_until 30 "the lag is a problem" is_listed
fails_with "Store 3 on node 3 is still catching up" --url "$(url 2)" ctl node can-stop
get "/v1/regions/$region"
expect '.pending | length == 1'

step "node 2 keeps serving after SIGTERM, until the signal is repeated"
pid=$(node_pid 2)
kill -TERM "$pid"
wait_until 30 "node 2 waits" grep -q "still needed" "$(log_of 2)"
use_node 2
put /v1/raw/keys/big0 small
expect_status 200
get /readyz
expect_status 503
kill -TERM "$pid"
wait_until 30 "node 2 has stopped" is_gone "$pid"
