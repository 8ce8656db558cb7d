#!/usr/bin/env bash
# title: A value written to one node can be read from every node; mistakes get clear errors
# nodes: 3
# regions: 4
# timeout: 60s
# parallel: yes
source "$(dirname "$0")/lib.sh"

step "the cluster has three nodes, three Stores and four Regions"
get /v1/cluster
expect_status 200
expect_json .bootstrapped true
expect_json '.nodes | length' 3
get /v1/stores
expect_json '[.items[] | select(.state == "up" and .alive)] | length' 3
get /v1/regions
expect '.items | length >= 4'

step "write through one node, read through each"
put /v1/kv/keys/hello world
expect_status 200
version=$(jq -r .version <<<"$BODY")
for node in 1 2 3; do
    use_node "$node"
    get /v1/kv/keys/hello
    expect_status 200
    expect_json .value world
    expect_json .version "$version"
    get '/v1/kv/keys/hello?consistency=follower'
    expect_json .value world
done

step "keys and values can be arbitrary bytes"
put '/v1/kv/keys/00ff2f?kenc=hex' 'slash and zero'
expect_status 200
post /v1/kv/get '{"keys": [{"hex": "00ff2f"}, "hello", "no such key"]}'
expect_status 200
expect_json '.items[0].value' 'slash and zero'
expect_json '.items[1].value' world
expect_json '.items[2].missing' true

step "rows come back in order, page by page"
post /v1/kv/put '{"items": [{"key": "list/b", "value": "2"}, {"key": "list/a", "value": "1"},
    {"key": "list/c", "value": {"json": {"n": 3}}}]}'
expect_status 200
expect_json .written 3
get '/v1/kv/scan?prefix=list/&limit=2'
expect_json '[.items[].key] | join(" ")' 'list/a list/b'
expect_json .stopped_by limit
cursor=$(jq -r .next_cursor <<<"$BODY")
get "/v1/kv/scan?prefix=list/&limit=2&cursor=$cursor"
expect_json '[.items[].key] | join(" ")' list/c
expect_json .stopped_by end
get '/v1/kv/scan?prefix=list/&reverse=true&keys_only=true'
expect_json '[.items[].key] | join(" ")' 'list/c list/b list/a'

step "a value with a time to live disappears"
put '/v1/kv/keys/soon?ttl=1s' gone
expect_status 200
is_expired() { get /v1/kv/keys/soon && expect_status 404; }
wait_until 10 "the value expires" is_expired

step "a write can be conditional on a version or a value"
put /v1/kv/keys/hello again -H "If-Match: \"$version\""
expect_status 200
put /v1/kv/keys/hello late -H "If-Match: \"$version\""
expect_status 412
expect_json .code CAS_MISMATCH
swap='{"if": [{"key": "hello", "value": "again"}], "then": [{"put": {"key": "hello", "value": "swapped"}}],
    "else": [{"get": {"key": "hello"}}]}'
post /v1/txn "$swap"
expect_json .succeeded true
post /v1/txn "$swap"
expect_status 200
expect_json .succeeded false
expect_json '.results[0].value' swapped

step "invalid requests get an error code and change nothing"
post /v1/kv/put '{"items": [{"key": "bad"'
expect_status 400
expect_json .code BAD_JSON
post /v1/kv/get '{"kyes": ["hello"]}'
expect_status 400
expect_json .code UNKNOWN_FIELD
expect 'tostring | contains("keys")'
get /v1/kv/keys/no-such-key
expect_status 404
expect_json .code KEY_NOT_FOUND
get /v1/nonsense
expect_status 404
expect_json .code NOT_FOUND
post /v1/kv/delete-range '{"all": true}'
expect_status 403
expect_json .code CONFIRMATION_NEEDED
get /v1/kv/keys/hello -H 'Host: evil.example'
expect_status 421
expect_json .code BAD_HOST

step "the CLI sees the same data"
[ "$("$TROUPE_BIN" kv get hello)" = swapped ] || fail "troupe kv get printed the wrong value"
code=0
"$TROUPE_BIN" kv get no-such-key 2>/dev/null || code=$?
[ "$code" = 3 ] || fail "expected exit code 3 for a missing key, got $code"
"$TROUPE_BIN" ctl stores -o ndjson | jq -es 'length == 3' >/dev/null || fail "troupe ctl stores"
curl_line=$("$TROUPE_BIN" kv get hello --show-curl)
[ "$(bash -c "$curl_line" | jq -r .value)" = swapped ] || fail "--show-curl printed: $curl_line"

step "the raw space is separate and must be selected explicitly"
"$TROUPE_BIN" kv put hello plain --space raw >/dev/null
get /v1/raw/keys/hello
expect_json .value plain
[ "$("$TROUPE_BIN" kv get hello)" = swapped ] || fail "the spaces are not isolated"

step "a deleted key is gone on every node"
delete /v1/kv/keys/hello
expect_status 200
for node in 1 2 3; do
    use_node "$node"
    get /v1/kv/keys/hello
    expect_status 404
done
step "done"
