#!/usr/bin/env bash
# title: All nodes serve TiKV's clients with the cluster's API versions, which can change while they run
# nodes: 3
# regions: 1
# options: --set cluster.tikv-api=v1-raw --set cluster.tikv-listeners=
# timeout: 180s
# parallel: yes
source "$(dirname "$0")/lib.sh"

# VERSION ADDRESS: checks that a client of this API version can read the raw key `k`.
serves() {
    PYTHONPATH=$(dirname "$0") python3 - "$@" <<'PYTHON'
import sys
from wire import call, context, first, message

version, address = int(sys.argv[1]), sys.argv[2]
key = b"r\0\0\0k" if version == 2 else b"k"
# Field 21 is the API version, where 0 means V1. Field 12 lets any node answer.
options = message({21: 2 if version == 2 else 0, 12: 1})
response = call(address, "tikvpb.Tikv/RawGet", message({1: context(address, key) + options, 2: key}))
sys.exit(0 if first(response, 3) == b"v" else f"{address} responded with {response}")
PYTHON
}

all_serve() {
    local address
    get /v1/cluster
    expect_json '.nodes | length' 4
    for address in $(jq -r '.nodes[].grpc' <<<"$BODY"); do
        wait_until 20 "$address serves API V$1" serves "$1" "$address"
    done
}

step "a node that joins uses the cluster's version, not its own"
put /v1/raw/keys/k v
expect_status 200
# Its further ports must lie below those that the system gives to outgoing connections.
start_node --grpc "127.0.0.1:$(control '.nodes[2].grpc | split(":")[1] | tonumber + 5')" --join "${BASE#http://}" --set cluster.tikv-api=v2
wait_ready 60 4
all_serve 1
wait_until 10 "the node warns" grep -q 'the cluster uses v1-raw' "$TROUPE_SCRATCH/node-4.log"

step "the version cannot be unset"
put /v1/config '{"settings": {"cluster.tikv-api": null}}'
expect_json .code BAD_PARAMETER

step "a change reaches all nodes, even one that was down"
kill_node 3
ctl config set cluster.tikv-api=v2 --yes
restart_node 3
wait_ready 60 3
all_serve 2

step "further ports are closed until the cluster asks for them"
get /v1/cluster
mapfile -t ports < <(jq -r '.nodes[].grpc | split(":") | "\(.[0]):\(.[1] | tonumber + 3040)"' <<<"$BODY")
is_open() { (: <>"/dev/tcp/${1/://}") 2>/dev/null; }
is_closed() { ! is_open "$1"; }
is_closed "${ports[0]}" || fail "${ports[0]} is open"

step "V1 and V2 are served at once, and a port that is taken opens when it is free"
python3 -m http.server --bind 127.0.0.1 --directory "$TROUPE_SCRATCH/none" "${ports[0]#*:}" >/dev/null 2>&1 &
squatter=$!
wait_until 20 "the port is taken" is_open "${ports[0]}"
ctl config set cluster.tikv-listeners=v1-raw
wait_until 20 "node 1 reports the port" grep -q "cannot listen for TiKV" "$(control '.nodes[0].data')/../log.txt"
kill "$squatter"
for address in "${ports[@]}"; do
    wait_until 20 "$address serves API V1" serves 1 "$address"
done
all_serve 2

step "clients of a port are sent to the same port of other nodes"
expected=$(printf '%s\n' "${ports[@]}" | LC_ALL=C sort | paste -sd,)
BASE=http://${ports[1]} get /pd/api/v1/stores
expect_json '[.stores[].store.address] | sort | join(",")' "$expected"
BASE=http://${ports[1]} get /pd/api/v1/members
expect_json '[.members[].client_urls[] | ltrimstr("http://")] | sort | join(",")' "$expected"

step "an unknown name is refused, and an empty list closes the ports"
put /v1/config '{"settings": {"cluster.tikv-listeners": "v3"}}'
expect_status 400
ctl config set cluster.tikv-listeners=
wait_until 20 "the port closes" is_closed "${ports[0]}"
step "done"
