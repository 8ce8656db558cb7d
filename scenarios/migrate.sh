#!/usr/bin/env bash
# title: Three crashed nodes with directories of version 1 are migrated, and lose nothing
# nodes: 1
# regions: 1
# timeout: 4m
# parallel: yes
#
# RECORD_FROM=PROGRAM first records releases/version-1/ anew, with a build of commit 48d9286.
# shellcheck source=scenarios/lib.sh
source "$(dirname "$0")/lib.sh"
HERE=$(cd "$(dirname "$0")" && pwd)
ARCHIVE=$HERE/releases/version-1/nodes.tar.gz
DECADES=200000h
# The directories know each other by these addresses.
NODE_URLS=(http://127.48.0.{1,2,3}:26180)
PIDS=()
use_node 1

# N…: starts these nodes on the directories in the current folder.
start() {
    local node join
    for node; do
        join=()
        ((node == 1)) || join=(--join 127.48.0.1:26180)
        "$TROUPE_BIN" start --fast-clock --data "old-$node" --http "127.48.0.$node:26180" --grpc "127.48.0.$node:26160" "${join[@]}" \
            --set cluster.bootstrap-stores=3 --set cluster.bootstrap-regions=2 >>"$TROUPE_SCRATCH/old-$node.log" 2>&1 &
        PIDS[node]=$!
        disown
    done
    wait_ready 90 "$@"
}
# SIGNAL N…
stop() {
    local node
    for node in "${@:2}"; do kill "-$1" "${PIDS[node]}"; done
    for node in "${@:2}"; do wait_until 30 "node $node is gone" is_gone "${PIDS[node]}"; done
}

succeeds() { "$@" && expect_status 200; }
# NAME: the second response is too long for a commit record.
pay() {
    succeeds post /v1/txn '{"then":[{"add":{"key":"pay/total","by":5}}]}' -H "Idempotency-Key: short-$1"
    succeeds post /v1/txn '{"then":[{"add":{"key":"pay/total","by":5}},{"get":{"key":"doc/early/long"}}]}' -H "Idempotency-Key: long-$1"
    expect '.results[1].value | length == 1000'
}
# NAME: uses every kind of write.
fill() {
    local space
    for space in kv raw; do
        succeeds post "/v1/$space/put" "$(jq -nc --arg name "$1" '{items: [range(20) | {key: "doc/\($name)/\(.)", value: "v\(.)"}]}')"
        succeeds put "/v1/$space/keys/doc/$1/long?ttl=$DECADES" "$(printf '%01000d' 7)"
        put "/v1/$space/keys/doc/$1/new" first -H 'If-None-Match: *'
        expect_status 201
        put "/v1/$space/keys/doc/$1/new" second -H 'If-None-Match: *'
        expect_status 412
        troupe kv del --space "$space" "doc/$1/0"
        troupe kv delete-range --space "$space" --prefix "doc/$1/1" --yes
    done
    pay "$1"
}
describe() {
    show() { succeeds get "$1" && jq -c "$2" <<<"$BODY"; }
    show '/v1/kv/scan?prefix=doc/' '[.items[] | [.key, .value, .version]]'
    show '/v1/raw/scan?prefix=doc/' '[.items[] | [.key, .value]]'
    show /v1/kv/keys/doc/early/long '.ttl_ms > 0'
    show /v1/raw/keys/doc/late/long '.ttl_ms > 0'
    show /v1/kv/keys/pay/total .value
    show /v1/gc '[.barriers[].service]'
}
has_transferred() { (($(wc -l <bank/acknowledged) >= $1)); }
has_three_voters() { get /v1/regions && expect 'all(.items[]; [.peers[].role] == ["voter", "voter", "voter"])'; }

record() (
    step "record: the early writes are flushed, the late ones are only in two logs, and transfers are cut off"
    mkdir -p "$TROUPE_SCRATCH/recorded/bank" && cd "$TROUPE_SCRATCH/recorded"
    start 1 2 3
    wait_until 60 "all Regions have three voters" has_three_voters
    fill early
    ctl gc barrier set keeper --at -1s --ttl "$DECADES"
    stop TERM 1 2 3
    start 1 2 3
    python3 "$HERE/transactions.py" bank bank "${NODE_URLS[@]:0:2}" &
    wait_until 60 "money has moved" has_transferred 15
    stop TERM 3
    wait_until 60 "money has moved without node 3" has_transferred 40
    fill late
    describe >described
    stop KILL 1 2
    touch bank/stop
    wait $!
    tar --exclude='*.reserved' --exclude='LOG*' --owner=0 --group=0 -czf "$ARCHIVE" old-{1,2,3} bank described
)
[ -z "${RECORD_FROM:-}" ] || TROUPE_BIN=$RECORD_FROM record

cd "$TROUPE_SCRATCH" || exit
tar --no-same-owner -xzf "$ARCHIVE"

step "the old directories are refused, with the way out"
fails_with "troupe migrate --data" start --data old-1 --http 127.48.0.1:26180 --grpc 127.48.0.1:26160
fails_with "troupe migrate --data" data inspect --data old-2

step "migrate them; the first migration is killed later and later, until it ends"
delay=10
until timeout --foreground -s KILL "${delay}e-3" "$TROUPE_BIN" migrate --data old-1; do
    [[ $? =~ 124|137 ]] || fail "the migration failed"
    delay=$((delay * 5 / 4))
done
troupe migrate --data old-2 --data old-3
troupe migrate --data old-1
[[ $BODY == *"needs no migration" ]] || fail "a directory was migrated twice"
for node in 1 2 3; do troupe data verify --data "old-$node"; done

step "the recording has locks, and a node that lags"
troupe data export --data old-1
grep -q '^locked: ' stderr || fail "no transaction was cut off"
troupe data export --data old-3
[[ $BODY == *doc/early/* && $BODY != *doc/late/* ]] || fail "node 3 does not lag"

step "the payments' idempotency records are like those that this build writes"
records() { troupe data export --data "$1" --keyspace 16777214 --prefix "idempotency/$2"; }
BASE=$TROUPE_URL succeeds put /v1/kv/keys/doc/early/long "$(printf '%01000d' 7)"
BASE=$TROUPE_URL pay early
kill_node 1
records ../cluster/node-1/data short-early
fresh=$(jq -sc '.[0].value // error' <<<"$BODY")
records old-1 short-early
BODY=$(head -n 1 <<<"$BODY") && expect ".value == $fresh"
records old-1 ''
formats=$(jq -r '.value.b64[:4] // empty' <<<"$BODY" | base64 -d | od -An -v -tu1 -w3 | awk '{ printf $1 }')
[ "$formats" = 2222 ] || fail "the four records have the formats $formats"

step "all data is there, and no transfer is lost or half done"
start 1 2 3
fails_with "stop it first" migrate --data old-1
use_node 3
# The records expire after a day, so only a new recording's payments can be repeated.
for name in ${RECORD_FROM:+early late}; do wait_until 30 "the $name payments are answered" pay "$name"; done
is_as_described() { describe | diff described -; }
wait_until 30 "the data is as recorded" is_as_described
wait_until 60 "the accounts add up" python3 "$HERE/transactions.py" check-bank bank "$BASE"

step "the replicas are equal, and the cluster splits Regions and takes writes"
get /v1/regions
for region in $(jq '.items[].id' <<<"$BODY"); do wait_until 30 "Region $region is consistent" ctl region check "$region"; done
splits() { get '/v1/regions?space=kv&key=doc/f' && ctl region split "$(jq '.items[0].id' <<<"$BODY")" doc/f --wait 20s; }
wait_until 60 "a Region splits" splits
wait_until 30 "a new payment succeeds" pay after
get /v1/kv/keys/pay/total
expect_json .value 30
stop KILL 1 2 3
