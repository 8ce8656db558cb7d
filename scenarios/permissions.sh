#!/usr/bin/env bash
# title: Users stay within their prefixes on every node; logs, traces and recordings hold no key, value or token
# nodes: 3
# regions: 2
# options: --tls --log-level debug
# timeout: 2m
# parallel: yes
source "$(dirname "$0")/lib.sh"
auth() { "$TROUPE_BIN" auth "$@"; }
as_admin() { use_certs "$TROUPE_CERTS"; }
as_token() { IDENTITY=(-H "Authorization: Bearer $1"); }

step "create a role for one prefix, a user, and a token"
auth role set shop --write kv:canary/shop/ --read raw:canary/ --requests-per-second 1000
auth user set ann --role shop
token=$(auth token create ann --ttl 1h)
TROUPE_TOKEN=$token auth whoami
put /v1/kv/keys/canary/bank/1 canary-value

step "the token works on every node at once, and only within the prefix"
as_token "$token"
for node in 1 2 3; do
    use_node "$node"
    put "/v1/kv/keys/canary/shop/$node" canary-value -H 'Kv-Trace: 1'
    expect_status 200
    for path in kv/keys/canary/bank/1 'kv/scan?prefix=canary/'; do
        get "/v1/$path"
        expect_json .code PREFIX_FORBIDDEN
    done
done
get '/v1/kv/scan?prefix=canary/shop/'
expect '.items | length == 3'
get /v1/regions
expect_json .code FORBIDDEN
status=0
TROUPE_TOKEN=$token "$TROUPE_BIN" kv put canary/bank/1 stolen || status=$?
[ "$status" = 77 ] || fail "troupe exited with $status"

step "a transaction continues through another node, but not for another user"
post /v1/txns '{"mode":"pessimistic"}'
txn=$(jq -r .txn <<<"$BODY")
use_node 1
post "/v1/txns/$txn/ops" '{"ops":[{"put":{"key":"canary/shop/1","value":"canary-2"}}]}'
expect_status 200
as_admin
post "/v1/txns/$txn/commit" ''
expect_json .code TXN_NOT_FOUND
post '/v1/txn?trace=1&timeout=300ms' '{"then":[{"put":{"key":"canary/shop/1","value":"canary-3"}}]}'
expect_json .code LOCK_WAIT_TIMEOUT
as_token "$token"
post "/v1/txns/$txn/commit" ''
expect_status 200

step "a certificate names its user; a monitor sees figures but no keys"
auth user set prometheus --role monitor
"$TROUPE_BIN" cert client prometheus --out monitor
as_admin
get '/v1/regions?key=canary/shop/1'
region=$(jq '.items[0].id' <<<"$BODY")
post "/v1/regions/$region/split?wait=20s" '{"keys":["canary/shop/2"]}'
expect_json .state succeeded
ctl actors
for actor in $(jq '.items[] | select(.kind == "region_peer") | .id' <<<"$BODY"); do
    post "/v1/actors/$actor/recording" ''
    expect_status 200
    cat "$(jq -r .file <<<"$BODY")" >>seen
done
IDENTITY=(--cert monitor/client.crt --key monitor/client.key)
get /v1/kv/keys/canary/shop/1
expect_status 403
get '/v1/requests?traced'
for path in metrics v1/{cluster,stores,nodes,actors,requests} $(jq -r '"v1/traces/\(.items[].trace)"' <<<"$BODY"); do
    curl -sSf "$BASE/$path" >>seen
done
grep -q txn_once seen || fail "no trace was fetched"

step "users survive kill -9 of all nodes"
for node in 1 2 3; do kill_node "$node"; done
for node in 1 2 3; do restart_node "$node"; done
wait_ready 60 1 2 3
as_token "$token"
get '/v1/kv/keys/canary/shop/1?timeout=25s'
expect_json .value canary-2

step "a revoked token stops working on every node at once"
auth token list
auth token revoke "$(auth token list -o json | jq -r '.items[0].id')"
for node in 1 2 3; do
    use_node "$node"
    get /v1/kv/keys/canary/shop/1
    expect_status 401
done

step "the audit log has the changes, the sign-ins and the refusals of all nodes"
as_admin
has_events() { get "/v1/audit?kind=$1" && expect "$2"; }
wait_until 10 "the refusals are listed" has_events refusal '[.items[] | select(.status == 401).node] | unique == [1, 2, 3]'
has_events sign_in '[.items[].user | values] | unique == ["admin", "ann", "prometheus"]'
has_events admin 'any(.items[]; .request == "PUT /v1/auth/users/ann" and .user == "admin" and .status == 200)'
auth audit --limit 3

step "no key, value or token is in the logs, audit logs, traces, metrics or recordings"
cluster=$(dirname "$TROUPE_CERTS")
grep -q '"DEBUG"' "$cluster/node-1/log.txt" || fail "the log is not verbose"
! grep -a -o -E ".{0,200}(canary|$(printf canary | od -An -tx1 | tr -d ' ')|99, 97, 110).{0,50}" \
    seen node-*.log "$cluster"/node-*/{log.txt,data/audit/*} || fail "user data has leaked"
! grep -r -l "${token#troupe_}" "$cluster" node-*.log || fail "the token was stored"
step "done"
