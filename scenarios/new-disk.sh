#!/usr/bin/env bash
# title: Three machines with TLS get new disks in place, and an unmounted disk costs nothing
# nodes: 1
# regions: 1
# timeout: 4m
# parallel: yes
#
# Node 3 has two disks. The runner's cluster is not used.
source "$(dirname "$0")/lib.sh"
declare -a HTTP GRPC PIDS
for node in 1 2 3; do
    HTTP[node]=127.0.0.1:$(free_port)
    GRPC[node]=127.0.0.1:$(free_port)
done
NODE_URLS=("${HTTP[@]/#/https://}")

# NODE [ARGS]
start() {
    local data=(--data "disk-$1")
    [ "$1" != 3 ] || data+=(--data disk-4)
    "$TROUPE_BIN" start --fast-clock "${data[@]}" --http "${HTTP[$1]}" --grpc "${GRPC[$1]}" "${@:2}" >"node-$1.log" 2>&1 &
    PIDS[$1]=$!
    disown
}
join() { start "$1" --join "${BASE#https://}" --token "$("$TROUPE_BIN" --url "$BASE" join-token -o json | jq -r .token)"; }
stop() {
    kill -9 "${PIDS[$1]}"
    wait_until 10 "node $1 is gone" is_gone "${PIDS[$1]}"
    wait_until 60 "the others serve" ctl stores
}
# NODE STORE
is_refused() {
    join "$1"
    wait_until 60 "node $1 has exited" is_gone "${PIDS[$1]}"
    grep -q "mount its disk.*troupe ctl store drain $2" "node-$1.log" || fail "no advice: $(tail -n 3 "node-$1.log")"
}
is_whole() {
    ctl regions
    expect '.items | length == 3 and all(.down == [] and (.peers | map(.role)) == ["voter", "voter", "voter"])'
}
# NODE STORE
replace() {
    wait_until 60 "Store $2 is being drained" troupe ctl store drain "$2"
    join "$1"
    wait_ready 60 "$1"
    wait_until 90 "Store $2 is removed" troupe ctl store remove "$2" --yes
    wait_until 60 "every Region has three replicas" is_whole
}

step "create the cluster"
"$TROUPE_BIN" init --host 127.0.0.1 --data disk-1 --out admin >/dev/null
use_certs admin
use_node 1
start 1
wait_ready 60 1
for node in 2 3; do
    join "$node"
    wait_ready 60 "$node"
done
wait_until 60 "every Region has three replicas" is_whole
troupe kv put a kept
fails_with "stop its node" --url "$BASE" ctl store drain 1

step "node 2 is refused while its disk is not mounted, and returns with it even after a drain"
stop 2
mv disk-2 unmounted
is_refused 2 2
wait_until 60 "Store 2 is being drained" troupe ctl store drain 2
rm -r disk-2
mv unmounted disk-2
start 2
wait_ready 60 2
troupe ctl store undrain 2
wait_until 60 "every Region has three replicas" is_whole

step "the first node loses its disk"
use_node 2
stop 1
rm -r disk-1
replace 1 1

step "node 3 loses its second disk"
stop 3
rm -r disk-4
is_refused 3 4
replace 3 4

step "and then its first, which held its certificates"
stop 3
rm -r disk-3
mkdir -p disk-3/certs
cp admin/ca.crt disk-3/certs
replace 3 3

step "the new disks alone have the data"
use_node 1
stop 2
get '/v1/kv/keys/a?timeout=25s'
expect_json .value kept
troupe ctl stores
expect '[.items[] | [.node, .id]] == [[2, 2], [4, 5], [3, 6], [3, 7]]'
