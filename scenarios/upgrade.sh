#!/usr/bin/env bash
# title: Nodes are upgraded one at a time under load, and the data of every release still opens
# nodes: 3
# regions: 2
# options: --fixed-regions --set cluster.raw-history=true
# timeout: 8m
# parallel: yes
#
# The cluster starts on the build that runs this script, and is upgraded to UPGRADE_TO, by default the
# same build. `make test-upgrade` uses two. RECORD=1 first adds this build's data to releases/.
source "$(dirname "$0")/lib.sh"
HERE=$(dirname "$0")
RELEASES=$HERE/releases
BANK=$TROUPE_SCRATCH/bank
NEW=${UPGRADE_TO:-$TROUPE_BIN}
DECADES=200000h

over_grpc() { python3 "$HERE/upgrade.py" "$GRPC" "$1"; }
use_member() { use_node "$1" && GRPC=$(control ".nodes[$1 - 1].grpc"); }

# VOTERS: stores most kinds of data. `record` adds certificates, a token and locks.
fill() {
    over_grpc put-etcd-keys
    troupe lease grant "$DECADES"
    troupe kv put leased here --lease "$(jq -r .lease <<<"$BODY")"
    post /v1/kv/put "$(jq -nc '{items: [range(50) | {key: "doc/\(.)", value: {json: {n: .}}}]}')"
    expect_status 200
    troupe kv put --ttl "$DECADES" lasting "$(printf '%01000d' 7)"
    troupe kv put --keyspace 7 other keyspace
    troupe kv put --space raw --ttl "$DECADES" row/lasting raw
    troupe kv put --space raw row/deleted raw
    troupe kv del --space raw row/deleted
    troupe kv del doc/0
    troupe index create by-n --prefix doc/ --field json.n --wait
    troupe module put lists "$HERE/modules/lists.wat" --timeout 30s
    pay
    troupe auth role set shop --write kv:shop/
    troupe auth user set ann --role shop
    ctl rule set shop/docs --space raw --prefix rule/ --voters "$1" --yes
    ctl keep-together set user/ --delimiter /
    ctl config set schedule.replace-down-after=7m
    troupe backup create archive --name archive --prefix doc/
}
pay() {
    post /v1/txn '{"then":[{"add":{"key":"paid","by":5}}]}' -H 'Idempotency-Key: "once"'
    expect_status 200
}

show() { get "$1" && expect_status 200 && jq -c "$2" <<<"$BODY"; }
# Prints what `fill` has stored.
describe() {
    over_grpc show-etcd-keys
    show /v1/leases '[.items[].ttl_ms > 0]'
    show "/v1/leases/$(jq -r '.items[0].lease' <<<"$BODY")/keys" '[.items[].key]'
    exported kv prefix=doc/
    exported kv keyspace=7
    show /v1/kv/keys/lasting '[(.value | length), .version, .ttl_ms > 0]'
    show /v1/kv/keys/paid .value
    show '/v1/raw/scan?prefix=row/' '[.items[] | [.key, .value]]'
    show /v1/indexes/by-n '[.prefix, .fields, .state]'
    show /v1/jobs/archive '[.state, .rows]'
    show /v1/auth/users '[.items[] | [.name, .roles]]'
    show /v1/placement/rules/shop/docs '[.range.start, .replicas[0].count]'
    show /v1/keep-together '[.items[].prefix]'
    show /v1/config '[.items[] | select(.key == "schedule.replace-down-after").value]'
    post '/v1/query?timeout=30s' '{"from":{"prefix":"doc/"}, "index":"by-n", "where":"json.n == 7", "select":["wasm.lists.of(key, json.n)"]}'
    expect_status 200
    jq -c .rows <<<"$BODY"
}
is_described_by() { describe | diff "$1" -; }

# Stores what needs 0.3.0. The last steps are still in the Raft log when the node is killed.
fill_newer() {
    for key in mail/1 twice/1 twice/2 dropped/1; do troupe kv put "$key" '{"to":"ann"}'; done
    troupe index create by-mail --prefix mail/ --field json.to --unique --wait
    fails_with "both have the value" --url "$BASE" index create twice --prefix twice/ --field json.to --unique --wait
    troupe backup create whole --name whole
    troupe restore archive --prefix doc/ --new-prefix ingested/
    over_grpc drop-range
    post /v1/txn '{"then":[{"add":{"key":"sum/a","by":-2}},{"add":{"key":"sum/b","by":2}}]}'
    expect_status 200
}
describe_newer() {
    show /v1/indexes '[.items[] | select(.state != "dropping") | [.name, .state, .unique]] | sort'
    put /v1/kv/keys/mail/2 '{"to":"ann"}'
    expect_status 409
    exported kv prefix=ingested/
    exported kv prefix=dropped/
    show '/v1/kv/scan?prefix=sum/' '[.items[].value]'
}
is_dropped() { get "/v1/indexes/$1" && expect_status 404; }
is_built() { get "/v1/indexes/$1" && expect '.state == "ready"'; }
has_newer_data() { describe_newer | diff "$1" -; }

# FOLDER: starts a cluster of one node with TLS. The folder holds its `data` and the administrator's `certs`.
start_alone() {
    local http
    http=127.0.0.1:$(free_port) GRPC=127.0.0.1:$(free_port)
    "$TROUPE_BIN" start --fast-clock --data "$1/data" --http "$http" --grpc "$GRPC" --set cluster.raw-history=true \
        >"$TROUPE_SCRATCH/$(basename "$1").log" 2>&1 &
    ALONE=$!
    disown
    use_certs "$1/certs"
    NODE_URLS[3]=https://$http
    wait_ready 60 4
    use_node 4
}
stop_alone() {
    kill -9 "$ALONE"
    wait_until 10 "the node is gone" is_gone "$ALONE"
}

record() (
    version=$("$TROUPE_BIN" --version | cut -d ' ' -f 2) folder=$TROUPE_SCRATCH/recorded
    step "record the data of $version, as a crash leaves it"
    "$TROUPE_BIN" init --host 127.0.0.1 --data "$folder/data" --out "$folder/certs" >/dev/null 2>&1
    start_alone "$folder"
    fill 1
    troupe auth token create ann
    jq -r .token <<<"$BODY" >"$folder/token"
    describe >"$RELEASES/$version.txt"
    fill_newer
    describe_newer >"$folder/newer.txt"
    over_grpc leave-locks
    stop_alone
    tar -C "$folder" --exclude='RESERVE*' --exclude='LOG*' --owner=0 --group=0 -czf "$RELEASES/$version.tar.gz" .
)
[ -z "${RECORD:-}" ] || record

# N BINARY: stops a node as a service manager would, and starts another build in its place.
replace_build() {
    local pid
    pid=$(node_pid "$1")
    kill -TERM "$pid" 2>/dev/null || is_gone "$pid"
    wait_until 30 "node $1 has stopped" is_gone "$pid"
    jq --arg new "$2" ".nodes[$1 - 1].command[0] = \$new" "$TROUPE_CONTROL" >"$TROUPE_SCRATCH/control"
    mv "$TROUPE_SCRATCH/control" "$TROUPE_CONTROL"
    restart_node "$1"
}
upgrade_node() { replace_build "$1" "$NEW" && wait_ready 60 "$1"; }
# N: checks the cluster version while the first N nodes run the new build.
check_cluster_version() {
    use_member 1
    ctl cluster
    new_version=$(jq ".nodes[] | select(.id == $(node_id 1)).supports" <<<"$BODY")
    if (($1 < 3 && new_version > old_version)); then
        expect ".cluster_version == $old_version and .held_back_by == $(control "[.nodes[$1:][].id] | sort")"
    else
        expect ".cluster_version == $new_version and .cluster_version > 0 and .held_back_by == []"
    fi
}
region_of() { get "/v1/regions?space=raw&key=$1" && jq -er '.items[0].id' <<<"$BODY"; }
splits_at() { ctl region split "$(region_of "$1")" "$1" --wait 20s; }
is_consistent() { ctl region check "$1"; }
runs_version() { ctl cluster && expect "all(.nodes[]; .version == \"$1\")"; }
# THROUGH PATH BODY: sends a request as a user other than the first, whose ids earlier releases mask.
as_ann() { use_member "$1" && post "$2" "$3" -H "Authorization: Bearer $ann"; }
begin_as_ann() { as_ann "$1" /v1/txns '{"ttl":"5m"}' && jq -er .txn <<<"$BODY"; }
# THROUGH ID: adds 1 to a key of the transaction's own.
count_in() { as_ann "$1" "/v1/txns/$2/ops" "{\"ops\":[{\"add\":{\"key\":\"shop/$2\",\"by\":1}}]}" && expect_status 200; }
commits() { as_ann "$1" "/v1/txns/$2/commit" '' && expect_json .state committed; }

step "fill a cluster of $("$TROUPE_BIN" --version), and start writers and transfers"
use_member 1
fill 3
ctl cluster
old_version=$(jq '.cluster_version // 0' <<<"$BODY")
describe >"$TROUPE_SCRATCH/filled"
troupe auth token create ann
ann=$(jq -r .token <<<"$BODY")
LOAD_PAUSE=0.02 start_load "${NODE_URLS[@]:0:3}"
mkdir "$BANK"
python3 "$HERE/transactions.py" bank "$BANK" "${NODE_URLS[@]:0:3}" &
bank=$!

committed=()
for node in 1 2 3; do
    step "upgrade node $node; every node still serves everything, and a Region splits"
    wait_for_writes 100
    upgrade_node "$node"
    check_cluster_version "$node"
    if ((node == 2 && new_version > old_version)); then
        step "until the last node is upgraded, a node can go back"
        replace_build 2 "$TROUPE_BIN"
        wait_ready 60 2
        check_cluster_version 1
        upgrade_node 2
    fi
    for through in 1 2 3; do
        use_member "$through"
        wait_until 30 "node $through answers the repeated payment" pay
        wait_until 30 "node $through returns the same data, with one payment" is_described_by "$TROUPE_SCRATCH/filled"
    done
    step "a user's transactions from every node continue through every node"
    for owner in 1 2 3; do
        txn=$(begin_as_ann "$owner")
        for through in 1 2 3; do count_in "$through" "$txn"; done
        wait_until 30 "the transaction commits" commits "$node" "$txn"
        committed+=("$txn")
    done
    wait_until 60 "the Region splits" splits_at "$((node * 2))"
done

if ((new_version > old_version)); then
    step "the old build can neither join nor open a data directory any more"
    fails_with "build is too old" start --fast-clock --data "$TROUPE_SCRATCH/late" --join "${BASE#http://}" \
        --http "127.0.0.1:$(free_port)" --grpc "127.0.0.1:$(free_port)"
    replace_build 3 "$TROUPE_BIN"
    wait_until 30 "the old build gives up" grep -q "start the build that wrote it" "$TROUPE_SCRATCH/node-3.log"
    upgrade_node 3
fi

step "nothing was lost, and all replicas are equal"
wait_until 30 "all nodes report their version" runs_version "$("$NEW" --version | cut -d ' ' -f 2)"
for txn in "${committed[@]}"; do wait_until 30 "a repeated commit finds its record" commits 1 "$txn"; done
stop_load 1 2 3
touch "$BANK/stop"
wait "$bank" || fail "a snapshot was inconsistent, or a client got an unexpected response"
python3 "$HERE/transactions.py" check-bank "$BANK" "$BASE" || fail "a transfer was lost"
get /v1/regions
for region in $(jq '.items[].id' <<<"$BODY"); do wait_until 30 "Region $region is consistent" is_consistent "$region"; done

TROUPE_BIN=$NEW
for archive in "$RELEASES"/*.tar.gz; do
    version=$(basename "$archive" .tar.gz) && folder=$TROUPE_SCRATCH/release-$version
    step "open the data directory of $version, whose certificates may have expired"
    mkdir "$folder"
    tar -C "$folder" --no-same-owner -xzf "$archive"
    # The authority lasts ten years. After that, this must replace it, as docs/operating/security.md describes.
    "$TROUPE_BIN" --certs "$folder/certs" cert node 127.0.0.1 --out "$folder/data/certs"
    "$TROUPE_BIN" --certs "$folder/certs" cert client admin --out "$folder/certs"
    start_alone "$folder"
    wait_until 30 "the node returns the recorded data" is_described_by "$RELEASES/$version.txt"

    step "its locks are resolved, its token signs in, it issues join tokens, and its backup is restored"
    get '/v1/kv/scan?prefix=lock&timeout=30s'
    expect '[.items[].key] == ["lock1", "lock2"]'
    (IDENTITY=(-H "Authorization: Bearer $(<"$folder/token")") && put /v1/kv/keys/shop/a ann && expect_status 200)
    troupe join-token
    troupe kv delete-range --prefix doc/ --yes
    troupe restore archive
    is_described_by "$RELEASES/$version.txt"
    if [ -e "$folder/newer.txt" ]; then
        step "its unique indexes, ingested files and dropped range are as they were, and its backup has definitions"
        has_newer_data "$folder/newer.txt"
        troupe index drop by-mail --yes
        wait_until 60 "the index is gone" is_dropped by-mail
        troupe restore whole --definitions-only
        wait_until 60 "the index is rebuilt" is_built by-mail
        has_newer_data "$folder/newer.txt"
    fi
    stop_alone
done
