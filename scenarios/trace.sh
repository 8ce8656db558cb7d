#!/usr/bin/env bash
# title: A trace shows where a write spends its time: messages, network, disk syncs, commit
# nodes: 3
# regions: 4
# timeout: 60s
source "$(dirname "$0")/lib.sh"

# METHOD PATH [curl arguments]: sends a traced request and prints the URL of its trace.
traced() {
    local head="$TROUPE_SCRATCH/head"
    request "$@" -H 'Kv-Trace: 1' -D "$head"
    expect_status 200
    tr -d '\r' <"$head" | awk 'tolower($1) == "kv-trace-url:" { print $2 }'
}
has_all_replicas() {
    get "$1"
    expect '[.spans[] | select(.name == "EntriesApplied") | .to.node] | unique | length == 3'
}

step "write a key with the header Kv-Trace: 1, through a node that is not the leader"
leader=$(node_that_leads hello)
use_node $((leader % 3 + 1))
put /v1/raw/keys/hello first
url=$(traced PUT /v1/raw/keys/hello --data-binary world)
wait_until 10 "all three replicas have applied the write" has_all_replicas "$url"

step "the trace at Kv-Trace-Url shows every step on every node, and what caused it"
get "$url"
expect '.spans[0].kind == "request" and .spans[0].name == "raw_key_put"'
expect 'all(.spans[1:][]; .parent < .id)'
expect 'all(.spans[]; .sent_us <= .began_us and .began_us <= .done_us)'
expect '[.spans[] | select(.kind == "log_sync") | .to.node] | unique | length == 3'
expect 'any(.spans[]; .kind == "commit") and any(.spans[]; .kind == "network")'
expect '.missing == []'

step "as a tree, to paste into a bug report (times in milliseconds)"
get "$url?format=text"
printf '%s' "$BODY"
tree=$("$TROUPE_BIN" ctl traces "${url##*/}" --url "$BASE")
grep -q 'committed by a majority' <<<"$BODY" || fail "the tree does not show the commit"
grep -q 'committed by a majority' <<<"$tree" || fail "troupe ctl traces printed: $tree"
grep -q '^longest delay: ' <<<"$tree" || fail "the longest delay is missing from: $tree"

step "as a sequence diagram, for https://mermaid.live"
get "$url?format=mermaid"
printf '%s' "$BODY"

step "as a file for Perfetto, from the command line alone"
url=$("$TROUPE_BIN" --url "$BASE" kv put --trace hello again 2>&1 | awk '$1 == "trace:" { print $2 }')
ctl traces "${url##*/}" --format perfetto
expect '.traceEvents | length > 0'

step "a transaction over several Regions is one trace, too"
url=$(traced POST /v1/txn --data-binary '{"then":[{"put":{"key":"a","value":"1"}},{"put":{"key":"z","value":"2"}}]}')
get "$url"
expect '[.spans[] | select(.kind == "commit") | .to.region] | unique | length == 2'
step "done"
