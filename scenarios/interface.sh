#!/usr/bin/env bash
# title: Every route, field, flag and setting of every release is still there, and the aliases work
# nodes: 1
# regions: 1
# timeout: 3m
# parallel: yes
#
# RECORD=1 first adds this build's names to releases/interface.txt.
source "$(dirname "$0")/lib.sh"
HERE=$(realpath "$(dirname "$0")")
LIST=$HERE/releases/interface.txt
HEADERS=$TROUPE_SCRATCH/headers

interface() { python3 "$HERE/interface.py" "$1" "$2" "$TROUPE_BIN" "$BASE" "$HERE/../Makefile"; }
header() { sed -n "s/^$1: \(.*\)\r/\1/Ip" "$HEADERS"; }
# PATH BODY: commits, and expects the timestamp under both names, in the body and in the headers.
commits() {
    post "$1" "$2" -D "$HEADERS"
    expect_status 200
    expect_json .version "$(header kv-commit-ts)"
    expect_json .commit_ts "$(header kv-version)"
}

step "replies have the fields and headers of 0.1.0"
put '/v1/kv/keys/a?trace' 1 -D "$HEADERS"
expect_json .version "$(header kv-commit-ts)"
trace=$(basename "$(header kv-trace-url)")
commits /v1/kv/put '{"items":[{"key":"b","value":"2"}]}'
commits /v1/kv/delete '{"keys":["x","y"]}'
expect_json .deleted 2
post /v1/raw/delete '{"keys":["x","y"]}'
expect_json .deleted 2
commits /v1/txn '{"then":[{"put":{"key":"c","value":"3"}}]}'
post /v1/txn '{"then":[{"scan":{"start":"a","limit":1}},{"scan":{"start":"a"}}]}'
expect '.commit_ts == .read_ts and [.results[].more] == [true, false]'
get /v1/kv/history/a
expect '.versions[0] | .commit_ts and .commit_ts == .version'
ctl gc barrier set old --at -1s
expect '.barriers[0] | .ts and .ts == .at'
get "/v1/traces/$trace"
expect 'all(.spans[]; .seq == .id and .message == .name and .node == 1 and .sent_us + .wait_us + .work_us == .done_us)'

step "so do interactive transactions and their conflicts"
txns=()
for value in 1 2; do
    post /v1/txns '{}'
    expect '.expires_in_ms > 0 and .expires_in_ms == .ttl_ms'
    txns+=("/v1/txns/$(jq -r .txn <<<"$BODY")")
    post "${txns[-1]}/ops" "{\"ops\":[{\"put\":{\"key\":\"a\",\"value\":\"$value\"}}]}"
done
commits "${txns[0]}/commit" ''
post "${txns[1]}/commit" ''
expect_json .context.conflict_commit_ts "$(header kv-version)"

step "the commands and the configuration file of 0.1.0 work"
cd "$TROUPE_SCRATCH" || exit
ctl traces "$trace" --mermaid
[[ $BODY == *sequenceDiagram* ]] || fail "expected a diagram"
"$TROUPE_BIN" init troupe.toml
echo edited >>troupe.toml
fails_with "needs --force" init troupe.toml
"$TROUPE_BIN" init --force
"$TROUPE_BIN" sample-config | cmp - troupe.toml
"$TROUPE_BIN" init - | cmp - troupe.toml
"$TROUPE_BIN" ctl config check "$HERE/releases/0.1.0.toml"
troupe bench run --targets running --workloads put --clients 1 --value-bytes 64 --keys 10 --verify 10 \
    --repetitions 1 --warm-up 10ms --duration 500ms --no-ceiling
expect '.repetitions[0].cells[0].workload == "put"'

step "no name of any release is gone, and one that is would be noticed"
BODY='' LAST_REQUEST=''
[ -z "${RECORD:-}" ] || interface record "$LIST"
printf '%s\n' '/v1/gone: GET' '/v1/txn POST reply: gone' 'troupe ctl: gone' 'troupe init: --gone' 'settings raft: gone' >planted
cat "$LIST" planted >list
if interface check list 2>report; then fail "the planted names were not missed"; fi
tail -n +2 report | cmp -s - planted || fail "$(grep -vxFf planted report)"
