#!/usr/bin/env bash
# title: The JSON API works over HTTP/2, including conditions, exports, imports and event streams
# nodes: 1
# regions: 1
# timeout: 60s
# parallel: yes
source "$(dirname "$0")/lib.sh"

curl() { command curl --noproxy '*' --http2-prior-knowledge "$@"; }

step "a client that starts with HTTP/2 gets an HTTP/2 response"
[ "$(curl -sS -o /dev/null -w '%{http_version}' "$BASE/livez")" = 2 ] || fail "expected HTTP/2"

step "write and read, with conditions"
put /v1/kv/keys/hello world -H 'If-None-Match: *'
expect_status 201
version=$(jq -r .version <<<"$BODY")
get /v1/kv/keys/hello
expect_json .value world
get /v1/kv/keys/hello -H "If-None-Match: \"$version\""
expect_status 304
put /v1/kv/keys/hello again -H 'If-None-Match: *'
expect_json .code CAS_MISMATCH

step "import a stream that is larger than the window, and export it"
rows=$TROUPE_SCRATCH/rows
seq 3000 | awk '{ printf "{\"key\":\"row-%d\",\"value\":\"%0200d\"}\n", $1, $1 }' >"$rows"
request POST /v1/raw/import -T - -H 'Expect: 100-continue' --expect100-timeout 60 <"$rows"
expect_status 200
BODY=$(curl -sS -H 'Accept: application/x-ndjson' "$BASE/v1/raw/scan" | tail -n 1)
expect_json .done true
expect_json .rows 3000

step "events arrive while their stream is open"
events=$TROUPE_SCRATCH/events
curl -sS -N -o "$events" "$BASE/v1/stream?topics=nodes" &
wait_until 20 "an event has arrived" grep -qs '^data:' "$events"
step "done"
