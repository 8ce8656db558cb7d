#!/usr/bin/env bash
# title: All nodes serve TiKV's clients with the cluster's API version, which can change while they run
# nodes: 3
# regions: 1
# options: --set cluster.tikv-api=v1-raw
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
join_node --set cluster.tikv-api=v2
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
step "done"
