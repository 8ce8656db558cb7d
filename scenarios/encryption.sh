#!/usr/bin/env bash
# title: A node is encrypted in place and its keys rotate; no file shows planted data, and the repair commands still work
# nodes: 1
# regions: 1
# timeout: 5m
# parallel: yes
#
# The runner's cluster is not used.
# shellcheck source=scenarios/strays/lib.sh
source "$(dirname "$0")/strays/lib.sh"
choose_addresses https 4
hook=$(free_port)
python3 "$(dirname "$0")/echoing_server.py" "$hook" &
server=$!
for name in old new backup; do openssl rand -hex 32 >"$name.key"; done
cp old.key master.key
SETTINGS=(--set actors.record-data=true --set storage.flush-interval=1s --set storage.log-file=1MiB --set jobs.directory=backups)
FILE=(--set encryption.master-key-file=master.key)
COMMAND_KEY=(--set 'encryption.master-key-command=cat master.key')

"$TROUPE_BIN" init --data data-1 --host 127.0.0.1 --out admin >/dev/null
use_certs admin
# Compression would hide common words, and may take bytes from the ends of any text.
SECRET=Hq5mBv9Lc2 FEED_TOKEN=Zq8wXv3Jk7
# RocksDB's info log has keys in hexadecimal.
PLANTED=(plantkey 706C616E746B6579 "$SECRET" "$FEED_TOKEN" "$(sed -n 2p admin/ca.key | cut -c 49-)")

# DIR…: prints the files that hold anything planted.
exposed() { grep -rlaF -f <(printf '%s\n' "${PLANTED[@]}") "$@" 2>/dev/null || true; }
is_hidden() { [ -z "$(exposed "$@")" ] || fail "planted data is in $(exposed "$@")"; }
# TEXT FILE…
shows() { grep -qaF -e "$@" || fail "expected to find $1 in $2"; }
contents() { find "$1" -type f -exec cksum {} + | sort; }
# EXPRESSION: checks the Stores in `troupe ctl encryption`, whatever its exit code.
stores_are() {
    BODY=$("$TROUPE_BIN" --url "$BASE" --output json ctl encryption 2>/dev/null) || true
    expect ".items | $1"
}
# NAME: writes keys in every way, saves them in a backup and a recording, and gives a job a secret.
plant() {
    local actor
    writes "plantkey/$1" "$SECRET"
    seq 2000 | jq -c "{key: \"plantkey/$1/\\(.)\", value: \"$SECRET \\(.)\"}" >rows.ndjson
    troupe kv import --space raw rows.ndjson
    troupe kv import rows.ndjson
    post /v1/feeds "{\"name\":\"feed-$1\",\"to\":\"http://127.0.0.1:$hook/\",\"token\":\"ab${FEED_TOKEN}cde\",\"range\":{\"prefix\":\"unused\"}}"
    expect_status 202
    troupe backup create "$1" --prefix "plantkey/$1/" --key-file backup.key
    troupe kv delete-range --prefix "plantkey/$1/" --yes
    troupe restore "$1" --prefix "plantkey/$1/" --key-file backup.key
    troupe kv put --space raw plantkey "$SECRET"
    get '/v1/actors?kind=region_peer'
    for actor in $(jq '.items[].id' <<<"$BODY"); do troupe debug record "$actor"; done
}
# REASON [ARGS]: node 1 must refuse to start, and leave its directory as it is.
refuses() {
    local before
    before=$(contents data-1)
    command_of 1 "${@:2}"
    fails_with "$1" "${COMMAND[@]:1}"
    [ "$(contents data-1)" = "$before" ] || fail "the directory has changed"
}
# N [ARGS]
join() {
    troupe join-token
    start "$@" "${SETTINGS[@]}" --join "${HTTP[1]}" --token "$(jq -r .token <<<"$BODY")"
    wait_ready 90 "$1"
}

step "without encryption, the search finds everything"
start 1 "${SETTINGS[@]}"
wait_ready 60 1
plant before
stores_are 'map(.state) == ["off"]'
fails_with "another process is using it" start --data data-1 --http "${HTTP[4]}" --grpc "${GRPC[4]}" "${FILE[@]}"
[ ! -e data-1/encryption-keys ] || fail "a second process has created keys"
stop TERM 1
for text in plantkey "$SECRET" "$FEED_TOKEN"; do
    shows "$text" data-1/kv/*.sst
    shows "$text" data-1/raft/*.raftlog
done
shows plantkey data-1/kv/MANIFEST-*
shows "$SECRET" data-1/recordings/*
shows "${PLANTED[-1]}" data-1/raft/*.raftlog
shows "${PLANTED[-1]}" data-1/certs/ca.key

step "a source without a key changes nothing"
refuses "No such file" --set encryption.master-key-file=absent.key
refuses "ended with exit status: 1" --set encryption.master-key-command=false
refuses "a different key each time" --set 'encryption.master-key-command=openssl rand -hex 32'

step "with a key, the node converts its files while it serves"
start 1 "${SETTINGS[@]}" "${FILE[@]}"
wait_ready 60 1
reads plantkey/before "$SECRET"
wait_until 60 "node 1 is encrypted" stores_are 'map(.state) == ["encrypted"]'
is_hidden data-1

step "snapshots reach an encrypted node and a plain one, and new data stays hidden"
join 2 "${COMMAND_KEY[@]}"
join 3
has_three_voters() { ctl regions && expect 'all(.items[]; .peers | length == 3 and all(.role == "voter"))'; }
wait_until 90 "every Region has three voters" has_three_voters
plant after
stores_are 'map(.state) == ["encrypted", "encrypted", "off"]'
is_hidden data-1 data-2
[ -n "$(exposed data-3)" ] || fail "the plain node shows nothing"
rows=$(checksum)

step "a source that lacks the present key is reported; with both keys, the nodes rotate"
id_of() { python3 -c 'import hashlib; print(hashlib.sha256(bytes.fromhex(input())).hexdigest()[:16])' <"$1"; }
cp new.key master.key
wait_until 60 "node 1 reports the key" stores_are ".[0] | .state == \"key_error\" and .master_key == \"$(id_of old.key)\""
fails_with "cannot check or rotate" --url "$BASE" ctl encryption
cat new.key old.key >master.key
wait_until 90 "both nodes have rotated" stores_are ".[:2] | all(.state == \"encrypted\" and .master_key == \"$(id_of new.key)\" and .earlier_key_bytes > 0)"
cp new.key master.key
writes plantkey/last "$SECRET"
stop KILL 1 2 3
is_hidden data-1 data-2

step "a missing, wrong or lost key is named, and changes nothing"
refuses "no master key is configured"
refuses "needs the master key with id $(id_of new.key)" --set encryption.master-key-file=old.key
mv data-1/encryption-keys .
refuses "encryption-keys is missing or damaged" "${FILE[@]}"
mv data-1/kv/CURRENT .
refuses "encryption-keys is missing or damaged" "${FILE[@]}"
mv CURRENT data-1/kv
mv encryption-keys data-1
before=$(contents data-1)
fails_with "TROUPE__ENCRYPTION__MASTER_KEY_FILE" data verify --data data-1
TROUPE__ENCRYPTION__MASTER_KEY_FILE=old.key fails_with "needs the master key" recover --data data-1 --yes

step "with the key, the commands for a stopped node work"
printf '[encryption]\nmaster-key-file = "master.key"\n' >troupe.toml
export TROUPE_CONFIG=troupe.toml
for n in 1 2; do troupe data verify --data "data-$n"; done
troupe data inspect --data data-2
"$TROUPE_BIN" data export --data data-1 --space raw --to export.ndjson
[ "$(grep -c "$SECRET" export.ndjson)" = 4001 ] || fail "the export lacks rows"
for file in data-1/recordings/*.rec; do "$TROUPE_BIN" debug replay "$file" --show-data >>replayed; done
shows plantkey replayed
"$TROUPE_BIN" --certs data-1/certs cert client ann --out ann
[ "$(contents data-1)" = "$before" ] || fail "the directory has changed"
troupe recover --data data-1 --yes
start 1 "${SETTINGS[@]}"
wait_ready 60 1
reads plantkey/after/7 "$SECRET 7"
[ "$(checksum)" = "$rows" ] || fail "raw rows are missing"
troupe join-token
stop TERM 1
is_hidden data-1 node-{1,2}.log
kill "$server"

for archive in "$(dirname "$0")"/releases/*.tar.gz; do
    step "the data of $(basename "$archive" .tar.gz) is converted"
    rm -rf release data-4 && mkdir release
    tar -C release --no-same-owner -xzf "$archive"
    mv release/data data-4
    # Backups without a key of their own stay plain.
    rm -r data-4/files
    "$TROUPE_BIN" --certs release/certs cert node 127.0.0.1 --out data-4/certs
    "$TROUPE_BIN" --certs release/certs cert client admin --out release/certs
    use_certs release/certs
    use_node 4
    PLANTED=(lasting)
    [ -n "$(exposed data-4/kv data-4/raft)" ] || fail "the plain directory shows nothing"
    start 4
    wait_ready 60 4
    wait_until 60 "node 4 is encrypted" stores_are 'map(.state) == ["encrypted"]'
    reads paid 5
    stop KILL 4
    is_hidden data-4
done
step "done"
