#!/usr/bin/env bash
# title: One Region splits under a million documents and merges back once they are deleted; no request fails
# nodes: 3
# regions: 1
# options: --set regions.merge-after=2s --set gc.interval=1s --set gc.safe-point-trust=5s
# options: --set regions.split-requests=30000
# timeout: 6m
#
# Regions merge only below a tenth of split-requests, which the clients would exceed by default.
# Set DOCUMENTS=200000 for a shorter run.
source "$(dirname "$0")/lib.sh"
HELPER="$(dirname "$0")/grow_and_shrink.py"
DOCUMENTS=${DOCUMENTS:-1000000}

show() { "$TROUPE_BIN" ctl "$@" --url "$BASE"; }
# COMPARISON: checks the number of Regions in the transactional space.
regions_are() {
    get '/v1/regions?limit=1000'
    expect "[.items[] | select(.range.space == \"kv\")] | length $1"
}
# among|elsewhere: starts the checker, and clients that write among the documents or only elsewhere.
start_clients() {
    rm -f "$TROUPE_SCRATCH/stop"
    python3 "$HELPER" "$1" "$TROUPE_SCRATCH" "$DOCUMENTS" "${NODE_URLS[@]}" &
    clients=$!
}
stop_clients() {
    touch "$TROUPE_SCRATCH/stop"
    wait "$clients" || fail "a client or the checker failed"
}

step "start with one Region, and a rule that keeps each document with its notes"
regions_are '== 1'
put /v1/keep-together '{"prefix":"doc/","delimiter":"/"}'
expect_status 200

step "import $DOCUMENTS documents while clients read, write and transfer money, and a checker watches the ranges"
start_clients among
python3 "$HELPER" documents "$DOCUMENTS" |
    curl -sS -X POST -T - "$BASE/v1/kv/import" >"$TROUPE_SCRATCH/import"
BODY=$(tail -n 1 "$TROUPE_SCRATCH/import")
expect ".done and .rows == $DOCUMENTS"
step "imported after $SECONDS s"
# A document takes more than 100 bytes, and a Region holds at most 16 MiB.
least=$((DOCUMENTS * 100 / (16 << 20) + 1))
wait_until 60 "there are at least $least Regions" regions_are ">= $least"
get '/v1/regions?limit=1000'
expect 'all(.items[].range.start | strings | select(startswith("doc/")); test("^doc/[0-9]*/?$"))'
show regions
stop_clients

step "every document is there"
post '/v1/kv/delete-range?timeout=25s' '{"prefix":"doc/","dry_run":true}'
expect_json .rows "$((DOCUMENTS + $(wc -l <"$TROUPE_SCRATCH/notes")))"

step "delete them all"
start_clients elsewhere
# The status is 207 if the request ran out of time before the end of the range.
STATUS=207
while [ "$STATUS" = 207 ]; do
    post '/v1/kv/delete-range?timeout=25s' '{"prefix":"doc/"}'
done
expect_status 200
stop_clients
step "deleted after $SECONDS s"

step "let garbage collection remove the old versions; the Regions merge back while the clients run"
post /v1/gc '{"safe_point":"-1ms"}'
expect_status 200
start_clients elsewhere
wait_until 180 "one Region is left" regions_are '== 1'
stop_clients
step "merged after $SECONDS s"

step "the history says why each change happened"
get '/v1/regions/history?limit=500'
expect 'any(.items[]; .cause == "size") and any(.items[]; .cause == "small")'
expect '([.items[] | select(.kind == "split") | .others[]] | sort)
    == ([.items[] | select(.kind == "merge") | .others[]] | sort)'
show region history
step "done"
