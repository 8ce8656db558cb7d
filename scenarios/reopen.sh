#!/usr/bin/env bash
# title: The directories of three crashed nodes open with their encrypted files, blobs, labels and homes
# nodes: 1
# regions: 1
# timeout: 5m
# parallel: yes
#
# It opens this build's directories, and those in releases/nodes/. RECORD=1 adds the former to the latter.
# shellcheck source=scenarios/lib.sh
source "$(dirname "$0")/lib.sh"
RELEASES=$(realpath "$(dirname "$0")")/releases/nodes
# The directories know each other by these addresses.
NODE_URLS=(http://127.49.0.{1,2,3}:26280)
PIDS=()
use_node 1

# Starts the nodes on the directories in the current folder. Only node 3 stays unencrypted.
start() {
    local node options
    for node in 1 2 3; do
        options=()
        ((node == 1)) || options+=(--join 127.49.0.1:26280)
        ((node == 3)) || options+=(--set encryption.master-key-file=master.key)
        "$TROUPE_BIN" start --fast-clock --data "node-$node" --http "127.49.0.$node:26280" --grpc "127.49.0.$node:26260" "${options[@]}" \
            --set cluster.bootstrap-stores=3 --set storage.flush-interval=1s >>"node-$node.log" 2>&1 &
        PIDS[node]=$!
        disown
    done
    wait_ready 90 1 2 3
    [ "$(echo node-*/encryption-keys)" = "node-1/encryption-keys node-2/encryption-keys" ] || fail "the wrong nodes are encrypted"
}
crash() {
    local pid
    kill -9 "${PIDS[@]}"
    for pid in "${PIDS[@]}"; do wait_until 30 "process $pid is gone" is_gone "$pid"; done
}

show() { get "$1" && expect_status 200 && jq -c "$2" <<<"$BODY"; }
pay() {
    post /v1/txn '{"then":[{"add":{"key":"eu/paid","by":5}}]}' -H "Idempotency-Key: $1"
    expect_status 200
}
describe() {
    exported kv prefix=large/ &&
        show '/v1/kv/scan?prefix=eu/' '[.items[] | [.key, .value, .version]]' &&
        show /v1/stores '[.items[].labels] | sort' &&
        ctl home list &&
        jq -c '[.items[] | [.prefix, .in, .strict, .timestamps]]' <<<"$BODY"
}
is_as_described() { describe | diff described -; }
# Blob files are only written while large values keep arriving.
writes_blobs() {
    local node
    jq -nc '{items: [range(40) | {key: "large/\(.)", value: ("\(.) " * 32768)}]}' >"$TROUPE_SCRATCH/large"
    post /v1/kv/put "@$TROUPE_SCRATCH/large"
    expect_status 200
    for node in 1 2 3; do compgen -G "node-$node/kv/*.blob" >/dev/null || return; done
}

step "record this build's data, as a crash leaves it"
version=$("$TROUPE_BIN" --version | cut -d ' ' -f 2)
mkdir "$TROUPE_SCRATCH/recorded" && cd "$TROUPE_SCRATCH/recorded" || exit
(umask 077 && printf '%064d' 7 >master.key)
start
get /v1/stores
for store in $(jq '.items[].id' <<<"$BODY"); do ctl store label "$store" region=eu "zone=eu-$store"; done
wait_until 60 "the home is in place" ctl home set eu/ --in eu --strict --timestamps local
wait_until 60 "each node has a blob file" writes_blobs
wait_until 30 "the payment succeeds" pay recorded
wait_until 30 "the data is described" eval 'describe >described'
crash
tar --exclude='RESERVE*' --exclude='LOG*' --owner=0 --group=0 -czf ../this-build.tar.gz node-{1,2,3} master.key described
[ -z "${RECORD:-}" ] || install -D -m 644 ../this-build.tar.gz "$RELEASES/$version.tar.gz"

shopt -s nullglob
for archive in "$TROUPE_SCRATCH/this-build.tar.gz" "$RELEASES"/*.tar.gz; do
    name=$(basename "$archive" .tar.gz)
    step "open the directories of $name"
    mkdir "$TROUPE_SCRATCH/$name" && cd "$TROUPE_SCRATCH/$name" || exit
    tar --no-same-owner -xzf "$archive"
    start
    wait_until 60 "the data is as recorded" is_as_described

    step "the home takes writes, and the encrypted replicas equal the plain one"
    wait_until 30 "a new payment succeeds" pay later
    get /v1/kv/keys/eu/paid
    expect_json .value 10
    get /v1/regions
    for region in $(jq '.items[].id' <<<"$BODY"); do wait_until 30 "Region $region is consistent" ctl region check "$region"; done
    crash
done
