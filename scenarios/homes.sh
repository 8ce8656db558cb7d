#!/usr/bin/env bash
# title: A strict home keeps its keys off the disks of other regions, through a backup, an index and a restore
# nodes: 1
# regions: 1
# timeout: 6m
source "$(dirname "$0")/lib.sh"
DEMO=$TROUPE_SCRATCH/geo
SECRET=confidential

step "start five nodes in three regions: 1, 4 and 5 are in eu, 2 is in us, and 3 in ap"
kill_node 1
"$TROUPE_BIN" demo --geo --processes --keep "$DEMO" --set cluster.tikv-listeners= \
    --set "jobs.directory=$TROUPE_SCRATCH/files" --http-port "$(free_port)" \
    --grpc-port "$(free_port)" --control-file "$DEMO.json" >"$DEMO.log" 2>&1 &
wait_until 120 "the demo is ready" grep -q 'Troupe is ready' "$DEMO.log"
mapfile -t NODE_URLS < <(jq -r '.nodes[].http' "$DEMO.json")
use_node 1

links_are_measured() {
    ctl geo
    expect '[.sites[].nodes] == [[3], [1, 4, 5], [2]] and (.links | length == 3 and all(.round_trip_ms >= 80))'
}
wait_until 60 "the round trips are known" links_are_measured

step "one line keeps eu/ in Europe"
fails_with "the regions are: ap, eu, us" --url "$BASE" ctl home set eu/ --in europe
ctl home set eu/ --in eu --strict --wait 3m
expect '.state == "in_place" and .survive == "zone" and .outside == 0'
ctl what-if --lose region=eu
expect '.may_lose_data and (.survives | not) and (.items[] | select(.prefix == "eu/") | .lost == .regions)'
survives_us() { ctl what-if --lose region=us && expect '.survives and (.may_lose_data | not)'; }
wait_until 120 "the loss of us would stop nothing" survives_us

step "write, index, back up and restore"
seq 3000 | jq -c --arg secret "$SECRET" '{key: "eu/\($secret)\(.)", value: ({name: "\($secret)\(.)", pad: ("x" * 500)} | tojson)}' \
    >"$TROUPE_SCRATCH/rows"
request POST /v1/kv/import --data-binary "@$TROUPE_SCRATCH/rows"
expect_status 200
post /v1/txn "{\"then\":[{\"add\":{\"key\":\"visits\",\"by\":1}},{\"get\":{\"key\":\"eu/${SECRET}1\"}}]}" -H 'Idempotency-Key: "a"'
expect_status 200
put /v1/indexes/names '{"prefix":"eu/","fields":["json.name"]}'
index_is_ready() { get /v1/indexes/names && expect '.state == "ready"'; }
wait_until 120 "the index is ready" index_is_ready
before=$(exported kv prefix=eu/)
fails_with "strict home in eu" --url "$(url 2)" backup create abroad --prefix eu/
# The limit makes the job save checkpoints on its way.
troupe backup create eu --prefix eu/ --rate 400KiB
troupe index drop names --yes
troupe kv delete-range --prefix eu/ --yes
troupe restore eu
[ "$(exported kv prefix=eu/)" = "$before" ] || fail "the restored rows differ"

step "only the nodes in Europe have any of it"
found=$(cd "$DEMO" && grep -rlaF "$SECRET" . | cut -d/ -f2 | sort -u | xargs)
[ "$found" = "node-1 node-4 node-5" ] || fail "the keys are on $found"

step "with local timestamps, the home goes on while the other regions are gone"
ctl home set eu/ --in eu --timestamps local
expect '.timestamps == "local" and .strict'
# Only a timestamp from a node's lane has a counter this high.
uses_lane() { post /v1/kv/get '{"keys":["eu/n"]}' && (($(jq -r .read_ts <<<"$BODY") % 262144 >= 65536)); }
wait_until 30 "the node has its own timestamps" uses_lane
mapfile -t abroad < <(jq -r '.nodes[1, 2].pid' "$DEMO.json")
kill -STOP "${abroad[@]}"
has_lost_pd() { ! { get '/v1/ts?timeout=1s' && [ "$STATUS" = 200 ]; }; }
wait_until 60 "the Placement Driver has stopped" has_lost_pd
for count in 1 2 3; do
    post /v1/txn '{"then":[{"add":{"key":"eu/n","by":1}}]}' -H "Idempotency-Key: \"n$count\""
    expect ".results[0].value == \"$count\""
done
sleep 10
get /readyz
expect_status 200
kill -CONT "${abroad[@]}"
is_seen_abroad() { [ "$("$TROUPE_BIN" --url "$(url 3)" kv get eu/n)" = 3 ]; }
wait_until 60 "the writes are seen from ap" is_seen_abroad

step "a node that is relabelled puts the data beyond the border, which is listed"
ctl store label 5 region=uk
is_breached() { get /v1/problems && expect 'any(.items[]; .kind == "home_breached")'; }
wait_until 60 "the breach is listed" is_breached
