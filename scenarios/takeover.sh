#!/usr/bin/env bash
# title: A new cluster takes over from one restore, with indexes, modules, users, rules and keyspaces
# nodes: 1
# regions: 1
# options: --set cluster.tikv-listeners=tidb
# timeout: 300s
# parallel: yes
source "$(dirname "$0")/lib.sh"
HERE=$(dirname "$0")
files=$(control '.nodes[0].data')/files
GRPC=$(control '.nodes[0].grpc')
KEYSPACES=/pd/api/v2/keyspaces
LABELS=/pd/api/v1/config/region-label

at_pd() { BASE=http://$GRPC "$@" && expect_status 200; }
at_tidb() { GRPC=127.0.0.1:$((${GRPC#*:} + 1040)) at_pd "$@"; }
new_token() { post /v1/auth/tokens "{\"user\": \"$1\"}" && jq -er .token <<<"$BODY"; }
# TOKEN STATUS PATH
answers() { get "$3" -H "Authorization: Bearer $1" && expect_status "$2"; }
new_cluster() {
    # The port for TiDB must be free too.
    GRPC=127.0.0.1:$(($(free_port) - 1040))
    while ss -Htan "sport = :${GRPC#*:}" | grep -q .; do GRPC=127.0.0.1:$(($(free_port) - 1040)); done
    start_node --grpc "$GRPC" --set "jobs.directory=$files"
    wait_ready 60 "${#NODE_URLS[@]}"
    use_node "${#NODE_URLS[@]}"
}

step "define one of everything, and change some of it during a continuous backup"
post /v1/kv/put "$(jq -nc '{items: [range(50) | {key: "shop/\(.)", value: {json: {n: .}}}]}')"
troupe kv put --keyspace 16777000 table row
troupe module put lists "$HERE/modules/lists.wat" --timeout 30s
troupe auth role set shop --write kv:shop/
for user in ann bob; do troupe auth user set "$user" --role shop; done
ann=$(new_token ann) bob=$(new_token bob) former_admin=$(new_token admin)
ctl config set schedule.location-labels=hall
wait_until 30 "PD knows the label" ctl rule set shop/docs --prefix shop/ --voters 1 --isolation hall --yes
ctl keep-together set user/ --delimiter /
at_pd post $KEYSPACES '{"name": "orders"}'
at_tidb post $LABELS/rule '{"id": "schema/t", "labels": [{"key": "merge_option", "value": "deny"}], "rule_type": "key-range", "data": [{"start_key": "", "end_key": ""}]}'
troupe backup create all --name all --continuous
began=$(jq -r .created.ts <<<"$BODY")
troupe index create by-n --prefix shop/ --field json.n --unique
delete /v1/auth/users/bob
troupe job finish all

step "one command brings all of it to a new cluster"
new_cluster
operator=$(new_token admin)
troupe restore all --with-users --token "$operator"
expect '.rows == 51 and .skipped == [] and .restored.rules == 2'
for token in "$ann" "$former_admin" "$operator"; do wait_until 30 "the token works" answers "$token" 200 /v1/kv/keys/shop/1; done
answers "$ann" 403 /v1/auth/users
answers "$bob" 401 /v1/kv/keys/shop/1
get /v1/placement/rules/shop/docs
expect_json .isolation hall
at_pd get $KEYSPACES/orders
expect_json .id 1
wait_until 30 "TiDB's port is open" at_tidb get $LABELS/rules
at_tidb get $LABELS/rules
expect '[.[].id] == ["schema/t"]'
is_indexed() {
    post /v1/query '{"from": {"prefix": "shop/"}, "index": "by-n", "where": "json.n == 7", "select": ["wasm.lists.of(key, json.n)"]}'
    expect '.rows | length == 1'
}
wait_until 90 "a query uses the index and the module" is_indexed
put /v1/kv/keys/shop/copy '{"n": 7}'
expect '.code == "ALREADY_EXISTS" and .context.owner == "shop/7"'

step "a second restore keeps the index right, and does not bring a deleted user back"
delete /v1/auth/users/ann
for keyspace in 0 16777000; do troupe kv delete-range --keyspace "$keyspace" --all --confirm troupe --yes; done
troupe restore all
expect '.skipped | any(contains("may have been revoked"))'
answers "$ann" 401 /v1/kv/keys/shop/1
is_indexed

step "a keyspace whose id is taken stops a restore before its first row"
new_cluster
troupe auth role set shop --write kv:
at_pd post $KEYSPACES '{"name": "mine"}'
fails_with "for others: orders" --url "$BASE" restore all --name refused
troupe job delete refused --yes
# This needs an empty cluster.
troupe restore all --at "$began" --data-only

step "a cluster keeps its own definitions, and gets no users unasked"
troupe restore all --at "$began" --definitions-only
for skipped in --with-users keyspaces/orders; do
    grep -q "not restored: .*$skipped" "$TROUPE_SCRATCH/stderr" || fail "the command did not mention $skipped"
done
expect '.restored.modules == 1 and .restored.indexes == null'
for token in "$ann" "$former_admin"; do answers "$token" 401 /v1/kv/keys/shop/1; done
at_pd get $KEYSPACES/mine
expect_json .name mine

step "the users can follow later, except one whose role would give it more"
troupe restore all --at "$began" --definitions-only --with-users
expect '.rows == 0 and .note == null and (.skipped | any(startswith("user ann")) and all(contains("bob") | not))'
wait_until 30 "the token works" answers "$former_admin" 200 /v1/kv/keys/shop/1
answers "$ann" 401 /v1/kv/keys/shop/1

step "a restore that matches nothing says so"
troupe restore all --prefix shpo/
grep -q "no keys were restored" "$TROUPE_SCRATCH/stderr" || fail "the command gave no warning"

# Commit 903d449a wrote it: 300 rows in many files and then two changes, with a key of 64 zeros.
step "a backup of format 1 is verified and restored"
tar -C "$files" --no-same-owner -xzf "$HERE/releases/version-1/backup.tar.gz"
printf '%064d' 0 >"$TROUPE_SCRATCH/key"
troupe backup verify format-1 --key-file "$TROUPE_SCRATCH/key"
expect '.rows == 302'
troupe restore format-1 --key-file "$TROUPE_SCRATCH/key"
expect '.rows == 302 and .nodes == [1]'
get '/v1/kv/scan?prefix=old/&limit=1000'
expect '(.items | from_entries) == ([range(1; 300) | {key: "old/\(.)", value: "value \(.)"}] | from_entries) + {"old/1": "changed"}'
step "done"
