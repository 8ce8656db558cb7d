#!/usr/bin/env bash
# title: Queries over the Unicode characters give the same answers as python3, also after a node is killed
# nodes: 3
# regions: 32
# timeout: 5m
source "$(dirname "$0")/lib.sh"
HERE=$(dirname "$0")

step "in the background, build an index over users while they change"
python3 "$HERE/query_index.py" "$(url 2)" "$(url 3)" &
indexing=$!

step "import one JSON document for each named character"
read -r rows _ < <(python3 "$HERE/unicode.py" rows "$TROUPE_SCRATCH/rows.ndjson")
BODY=$(curl -sS -N --max-time 200 -X POST -T "$TROUPE_SCRATCH/rows.ndjson" "$(url 1)/v1/kv/import" | tail -n 1)
expect_json .rows "$rows"
imported=$(jq -r .checksum <<<"$BODY")

step "filters, top-N and groups use the index until it is dropped; a repeated query hits the cache until a write"
wait "$indexing" || fail "a check of the index or the cache failed"

step "count the $rows characters by category; only the counts travel"
use_node 2
post /v1/query '{"group_by":"json.category", "agg":[{"count":{}}], "order_by":[{"desc":"count"}], "explain":true}'
expect_status 200
expect_json '.rows[0][0]' Lo
expect_json '[.rows[][1]] | add' "$rows"
expect '.explain | .regions > 1 and .bytes_received * 100 < .bytes_scanned'
step "$(jq -r '.explain | "\(.tasks) tasks in \(.regions) Regions read \(.bytes_scanned) bytes and sent \(.bytes_received)"' <<<"$BODY")"

step "the same from the command line"
"$TROUPE_BIN" --url "$(url 3)" query --group-by json.category --agg count --order-by 'count desc' --limit 3 >"$TROUPE_SCRATCH/table"
grep -Eq "^Lo +$(jq '.rows[0][1]' <<<"$BODY")\$" "$TROUPE_SCRATCH/table" || fail "unexpected table: $(cat "$TROUPE_SCRATCH/table")"

step "the command line follows the cursor, and prints notices on stderr"
digits=("$TROUPE_BIN" --url "$(url 3)" query --where 'json.category == "Nd"' --select json.name)
for format in table csv; do
    for order in key 'json.name desc'; do
        "${digits[@]}" -o "$format" --order-by "$order" >"$TROUPE_SCRATCH/whole"
        "${digits[@]}" -o "$format" --order-by "$order" --page-size 300 | cmp - "$TROUPE_SCRATCH/whole" || fail "the pages differ from the whole"
    done
done
"${digits[@]}" --select json.nmae --page-size 300 2>"$TROUPE_SCRATCH/notes" >/dev/null
[ "$(grep -c '^note: .*json.nmae' "$TROUPE_SCRATCH/notes")" = 1 ] || fail "unexpected notices: $(cat "$TROUPE_SCRATCH/notes")"

step "groups, top-N, regular expressions and exact sums equal python3's, on leaders and on followers"
python3 "$HERE/query.py" "$(url 2)/v1/query" "$(url 3)/v1/query?consistency=follower" || fail "a result differs"

step "a node that allows only 1,000 rows refuses the same query with an estimate, but serves one with a limit"
join_node --set limits.query-rows=1000
use_node 4
is_refused() {
    post /v1/query '{"agg":[{"count":{}}]}'
    expect_json .code PLAN_TOO_COSTLY
    expect '.detail | test("would scan an estimated [0-9]+ rows")'
}
wait_until 60 "PD has estimates" is_refused
post /v1/query '{"select":"json.name", "from":{"start":"A"}, "limit":1}'
expect_json '.rows[0][0]' 'LATIN CAPITAL LETTER A'

step "kill -9 the leader of the largest Region; a query through another node still sees every row"
victim=$(node_that_leads 𠀀)
kill_node "$victim"
use_node $((victim % 3 + 1))
post '/v1/query?timeout=25s' '{"agg":[{"count":{}}, {"checksum":{}}]}'
expect_json '.rows[0] | join(" ")' "$rows $imported"
