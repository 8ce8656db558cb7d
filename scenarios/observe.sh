#!/usr/bin/env bash
# title: Live figures, the slow log, the event stream and OTLP export describe the whole cluster
# nodes: 3
# regions: 4
# options: --set http.slow-request=500ms
# timeout: 90s
source "$(dirname "$0")/lib.sh"
HERE="$(cd "$(dirname "$0")" && pwd)"

all_nodes_write() {
    get '/v1/nodes?actors=2'
    expect '.items | length == 3 and all(.[]; .figures.disks[0].syncs.per_second > 0)'
    expect '.traffic.writes.per_second > 0'
}
heat_is_shown() {
    get '/v1/heatmap?metric=writes'
    expect 'any(.rows[].load[]; . > 0)'
}
slow_request_is_explained() {
    ctl slow
    expect 'any(.items[]; .node == 2 and .operation == "txns_ops" and .delay != null)'
}
problems_are_counted() {
    get /metrics
    grep -q '^troupe_problems{' <<<"$BODY"
}
is_exported() {
    curl -sS -o /dev/null -X PUT -H "traceparent: 00-$1-b7ad6b7169203331-01" "$(url 4)/v1/raw/keys/exported" -d 1
    jq -se --arg id "$1" 'any(.[]; (.resourceSpans | length > 1) and all(.resourceSpans[].scopeSpans[].spans[]; .traceId == $id))' \
        "$TROUPE_SCRATCH/exported" >/dev/null
}

step "under load, any node reports the figures of all, and PD records where the load is"
start_load
wait_until 20 "all disks report syncs" all_nodes_write
wait_until 30 "the heat map shows the writes" heat_is_shown
"$TROUPE_BIN" top --url "$BASE" --limit 4 | tee "$TROUPE_SCRATCH/top"
grep -q 'store-3' "$TROUPE_SCRATCH/top" || fail "troupe top does not list every disk"

step "one stream follows several requests"
# The topics may arrive in either order.
events=
while read -r line; do
    [[ $line != data:* ]] || events+=${line#data:}
    [[ $events != *'"topic":"nodes"'* || $events != *'"topic":"cluster"'* ]] || break
done < <(curl -sN --max-time 20 "$BASE/v1/stream?topics=nodes,cluster" || true)
jq -se 'map(.topic) | unique == ["cluster", "nodes"]' <<<"$events" >/dev/null || fail "the stream sent: $events"
stop_load

step "a request that waits for a lock is in the slow log, with its trace"
post /v1/txns '{"mode":"pessimistic"}'
post "/v1/txns/$(jq -r .txn <<<"$BODY")/ops" '{"ops":[{"put":{"key":"contended","value":"1"}}]}'
expect_status 200
use_node 2
post /v1/txns '{"mode":"pessimistic","lock_wait":"600ms"}'
post "/v1/txns/$(jq -r .txn <<<"$BODY")/ops?trace" '{"ops":[{"put":{"key":"contended","value":"2"}}]}'
expect_status 409
use_node 1
wait_until 10 "node 2 has kept the trace" slow_request_is_explained

step "the Grafana board and the alert rules use only metrics that exist"
BODY=$(<"$HERE/../config/monitoring/grafana.json")
expect '.panels | length > 0 and all(.targets | length > 0 and all(.expr | contains("troupe_")))'
wait_until 20 "a scrape has the list of problems" problems_are_counted
get /metrics
for metric in $(grep -oh 'troupe_[a-z_]*' "$HERE"/../config/monitoring/* | sort -u); do
    # These exist only with TLS or a master key; real-machines and encryption check them.
    [[ $metric != troupe_certificate_expiry_seconds && $metric != troupe_encryption_failed ]] || continue
    grep -q "^$metric[{ ]" <<<"$BODY" || fail "no metric is called $metric"
done

step "a node with OTEL_EXPORTER_OTLP_ENDPOINT sends traces there, under the id that the client chose"
python3 "$HERE/collector.py" "$TROUPE_SCRATCH/exported" >"$TROUPE_SCRATCH/collector" &
wait_until 10 "the collector is listening" test -s "$TROUPE_SCRATCH/collector"
OTEL_EXPORTER_OTLP_ENDPOINT=$(cat "$TROUPE_SCRATCH/collector") join_node
wait_until 30 "the collector has the trace" is_exported 0af7651916cd43dd8448eb211c80319c
step "done"
