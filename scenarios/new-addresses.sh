#!/usr/bin/env bash
# title: Nodes find each other after all or most of them move, swap places, or their names lead elsewhere
# nodes: 1
# regions: 1
# timeout: 6m
# parallel: yes
#
# The script has a loopback network and a hosts file of its own. The runner's cluster is not used.
if [ -z "${HAS_OWN_MOUNTS:-}" ]; then
    flags=-rnm
    ! unshare -nm true 2>/dev/null || flags=-nm
    unshare "$flags" true || { echo "this scenario needs namespaces; run it as root, or allow user namespaces" && exit 1; }
    HAS_OWN_MOUNTS=1 exec unshare "$flags" bash "$0"
fi
source "$(dirname "$0")/lib.sh"
cd "$TROUPE_SCRATCH"
ip link set lo up
echo "hosts: files" >nsswitch.conf
touch hosts
# Only this script sees these mounts.
for file in hosts nsswitch.conf; do mount --no-mtab --bind "$file" "/etc/$file"; done
export RESOLV_MULTI=on no_proxy='*'
declare -a PIDS PLACES
SCHEME=http ROUND=0

# N HOST [ARGS]
start_at() {
    "$TROUPE_BIN" start --fast-clock --data "data-$1" --http "$2:20180" --grpc "$2:20160" \
        --set cluster.bootstrap-stores=3 "${@:3}" >>"node-$1.log" 2>&1 &
    PIDS[$1]=$! PLACES[$1]=$2:20160 NODE_URLS[$1 - 1]=$SCHEME://$2:20180
    disown
}
# SIGNAL N…
stop() {
    local node
    for node in "${@:2}"; do kill "-$1" "${PIDS[node]}"; done
    for node in "${@:2}"; do wait_until 30 "node $node is gone" is_gone "${PIDS[node]}"; done
}
writes() { put "/v1/kv/keys/$1" kept && expect_status 200; }
places() { printf '%s\n' "${PLACES[@]}" | sort; }
remembers() { [ "$(jq -r '.[][0].grpc_address' "data-$1/nodes.json" | sort)" = "$(places)" ]; }
# Each node writes, and reads all that was ever written. PD lists the present addresses.
all_serve() {
    local node
    wait_ready 90 1 2 3
    for node in 1 2 3; do
        use_node "$node"
        ROUND=$((ROUND + 1))
        wait_until 30 "node $node writes" writes "$ROUND"
        get '/v1/kv/scan?timeout=20s'
        expect_json '.items | length' "$ROUND"
        wait_until 30 "node $node has saved the addresses" remembers "$node"
    done
    get '/v1/cluster?timeout=20s'
    expect_json '[.nodes[].grpc] | sort | .[]' "$(places)"
}
# NAME=LAST_BYTE…: replaces all records. The name all.test stands for every address.
records() {
    local record
    for record in "$@"; do echo "127.0.0.${record#*=} ${record%=*}.test all.test"; done >hosts
}
has_logged() { grep -q "$2" "node-$1.log"; }

step "nodes start before their names resolve, and join through a name that stands for all of them"
BY_NAME=(--insecure --join all.test)
start_at 1 a.test --insecure --set http.allowed-hosts=all.test
start_at 2 b.test "${BY_NAME[@]}"
wait_until 60 "node 2 waits for its name" has_logged 2 "waiting for this name"
records b=12 c=13
start_at 3 c.test "${BY_NAME[@]}"
wait_until 60 "node 3 waits for the cluster" has_logged 3 "retrying"
records b=12 a=11 c=13
all_serve

step "two nodes swap what their names lead to, and the old records linger"
stop KILL 2 3
records a=11 b=12 b=13 c=13 c=12
# N NAME LAST_BYTE
start_behind() {
    start_at "$1" "127.0.0.$3" "${BY_NAME[@]}" --set "node.advertise-http=$2:20180" --set "node.advertise-grpc=$2:20160"
    PLACES[$1]=$2:20160
}
start_behind 2 b.test 13
start_behind 3 c.test 12
all_serve

step "all nodes move; the first starts last, and without --join"
stop TERM 1 2 3
records
for node in 2 3; do start_at "$node" "127.0.0.2$node" --join 127.0.0.21,127.0.0.22,127.0.0.23; done
wait_ready 90 2 3
start_at 1 127.0.0.21
all_serve

step "a majority moves, and finds each other through the node that stays"
stop KILL 2 3
for node in 2 3; do start_at "$node" "127.0.0.3$node"; done
all_serve

step "each node takes the address of the next"
stop KILL 1 2 3
start_at 1 127.0.0.32
start_at 2 127.0.0.33
start_at 3 127.0.0.21
all_serve

step "with TLS, all nodes move once their certificates name both hosts"
stop KILL 1 2 3
rm -r data-*
SCHEME=https ROUND=0
"$TROUPE_BIN" init --host 127.0.0.41 --data data-1 --out certs >/dev/null
use_certs "$PWD/certs"
start_at 1 127.0.0.41
for node in 2 3; do
    "$TROUPE_BIN" cert node "127.0.0.4$node" --out "data-$node/certs" 2>/dev/null
    start_at "$node" "127.0.0.4$node" --join 127.0.0.41
done
all_serve
stop TERM 1 2 3
"$TROUPE_BIN" cert node 127.0.0.52 --out data-2/certs 2>/dev/null
fails_with "names both hosts" start --data data-2 --log-level error
for node in 1 2 3; do
    "$TROUPE_BIN" cert node "127.0.0.5$node" "127.0.0.4$node" --out "data-$node/certs" 2>/dev/null
    start_at "$node" "127.0.0.5$node" --join 127.0.0.53
done
all_serve

step "afterwards, a certificate for the new host is enough"
stop TERM 2
"$TROUPE_BIN" cert node 127.0.0.52 --out data-2/certs 2>/dev/null
start_at 2 127.0.0.52
all_serve
stop KILL 1 2 3
