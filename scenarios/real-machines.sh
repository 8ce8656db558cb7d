#!/usr/bin/env bash
# title: Three hosts join by token, renew and replace their certificates; a fourth is refused, and told why
# nodes: 1
# regions: 1
# timeout: 3m
# parallel: yes
#
# Each host is a network namespace with an address of its own. The runner's cluster is not used.
source "$(dirname "$0")/hosts/lib.sh"

# AUTHORITY FILE NAME EXTENSIONS [DAYS]: writes FILE.key and FILE.crt, as the owner of another authority would.
issue() {
    mkdir -p "$(dirname "$2")"
    openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$3" -keyout "$2.key" 2>/dev/null |
        openssl x509 -req -CA "$1.crt" -CAkey "$1.key" -CAcreateserial -days "${5:-30}" \
            -extfile <(printf '%b' "$4") -out "$2.crt" 2>/dev/null
}
# AUTHORITY DIR HOST [DAYS]
issue_node() { issue "$1" "$2/node" node "extendedKeyUsage=serverAuth,clientAuth\nsubjectAltName=IP:10.0.0.$3" "${4:-}"; }

# REASON ARGS: starts a node on host 4, which must exit and give this reason.
is_refused() {
    local output
    if output=$(on 4 timeout 30 "$TROUPE_BIN" start --fast-clock --log-level error "${@:2}" 2>&1); then
        fail "the node was not refused"
    fi
    [[ $output == *"$1"* ]] || fail "expected '$1', got: $output"
    printf '  %s\n' "$output"
}
JOIN=(--join 10.0.0.1)
AT_4=(--http 10.0.0.4:20180 --grpc 10.0.0.4:20160)
# WHAT CURL_ARGS: waits until nodes 1 and 2 accept such a request.
wait_for_both() {
    for host in 1 2; do wait_until 30 "node $host $1" curl -sSf "${@:2}" "$(url "$host")/v1/cluster"; done
}
fingerprint_of() { openssl x509 -in "$1" -outform DER | sha256sum | cut -c -64; }
lasts_a_month() { openssl x509 -in "$1" -noout -checkend $((30 * 24 * 3600)); }

for host in 1 2 3 4; do add_host "$host"; done

step "create the cluster on the first host"
on 1 ip route add default via 10.0.0.100
on 1 "$TROUPE_BIN" init --data data-1 --out admin >/dev/null
use_certs admin
export TROUPE_URL=10.0.0.1:20180
use_node 1
printf '[pd]\ncertificate-lifetime = "24s"\n' >short.toml
start_on 1 --config short.toml
wait_ready 60 1

step "join two more hosts by token; the first gets a short-lived certificate"
used=$(new_token)
start_on 2 "${JOIN[@]}" --token "$used"
wait_for_node 2
! lasts_a_month data-2/certs/node.crt || fail "the certificate lasts too long"
ctl config set pd.certificate-lifetime=90d
read -r -a printed < <("$TROUPE_BIN" join-token 2>/dev/null)
start_on 3 "${printed[@]:2}"
wait_until 60 "every Region has three replicas" has_three_replicas

step "write and read with curl and with troupe"
head -c 900000 /dev/urandom >value
put /v1/kv/keys/large @value
expect_status 200
for host in 1 2 3; do
    curl -sSf "$(url "$host")/v1/kv/keys/large?raw" | cmp - value
done
"$TROUPE_BIN" --url 10.0.0.2:20180 kv put hello world >/dev/null
[ "$("$TROUPE_BIN" --url 10.0.0.3 kv get hello)" = world ] || fail "troupe read another value"
BODY=$(no_proxy='*' bash -c "$("$TROUPE_BIN" --show-curl ctl cluster)")
expect '.nodes | length == 3'
[ -z "$(find data-{1,2} admin -perm /077)" ] || fail "other users can access $(find data-{1,2} admin -perm /077)"

step "without credentials, only the probes work"
(
    IDENTITY=()
    get /v1/kv/keys/hello
    expect_status 401
    get /livez
    expect_status 200
    BASE=http://10.0.0.1:20180 get /livez
    [[ $BODY == *"requires TLS"* ]] || fail "expected advice to use TLS"
)
fails_with "is not encrypted" --url http://10.0.0.1:20180 kv put hello again
TROUPE_CERTS='' fails_with "requires TLS" kv get hello
TROUPE_CERTS='' fails_with "is not encrypted" --token troupe_secret kv get hello

step "a fourth host is refused: without a token"
is_refused "requires TLS" --data plain "${JOIN[@]}"
step "with a loopback address"
is_refused "other machines cannot reach" --data empty --http 127.0.0.1:20180 "${JOIN[@]}" --token "$(new_token)"
step "with a used token"
is_refused "already used by node 2" --data empty "${JOIN[@]}" --token "$used"
is_refused "interrupted while joining" --data empty
step "with the token of another cluster"
"$TROUPE_BIN" init --host 10.0.0.4 --data other-data --out other >/dev/null
is_refused "from another cluster than the join token" --data empty "${JOIN[@]}" --token "troupe_join_$(fingerprint_of other/ca.crt)_${used##*_}"
fails_with "does not hold this authority" --certs other cert node 10.0.0.1 --out data-1/certs
step "with the data of a cluster without TLS"
start_on 4
wait_until 30 "that cluster is ready" on 4 curl -sSf http://127.0.0.1:20180/readyz
wait_until 10 "it has saved its address" grep -q 127.0.0.1 data-4/nodes.json
kill_on 4
is_refused "data belongs to another cluster" --data data-4 "${JOIN[@]}" --token "$(new_token)"
step "(that cluster can switch to TLS on its own)"
"$TROUPE_BIN" init --host 10.0.0.4 --data data-4 --out alone >/dev/null
start_on 4
wait_until 30 "it is ready" "$TROUPE_BIN" --url 10.0.0.4:20180 --certs alone ctl cluster
kill_on 4
rm -r data-4
step "with a certificate from another authority"
issue_node other/ca forged 4
cat admin/ca.crt other/ca.crt >forged/ca.crt
is_refused "comes from an authority that it does not trust" --data empty --certs forged "${AT_4[@]}" "${JOIN[@]}"
wait_until 10 "node 1 logs the refusal" has_logged 1 "was not signed by an authority"
step "with a certificate for another host"
"$TROUPE_BIN" cert node 10.0.0.9 --out elsewhere 2>/dev/null
is_refused "node.crt names 10.0.0.9" --data empty --certs elsewhere "${JOIN[@]}"
step "with an expired certificate"
issue_node admin/ca expired 4 0
cp admin/ca.crt expired
has_expired() { ! openssl verify -CAfile admin/ca.crt expired/node.crt && ! curl -sS --cert expired/node.crt --key expired/node.key "$BASE/livez"; }
is_logged_as_expired() { has_expired && has_logged 1 "its certificate has expired"; }
wait_until 10 "node 1 refuses the certificate, and logs why" is_logged_as_expired
is_refused "node.crt has expired" --data empty --certs expired "${AT_4[@]}" "${JOIN[@]}"

step "certificates renew themselves"
for host in 2 3; do wait_until 60 "node $host has a long-lived one" lasts_a_month "data-$host/certs/node.crt"; done
get /metrics
[[ $BODY == *troupe_certificate_expiry_seconds* ]] || fail "the expiry is not exported"

step "the fourth host is refused with a copy of node 3's disk: as it is, with a token, or with a certificate"
kill_on 3
cp -r data-3 data-4
is_refused "never start a copy" --data data-4
is_refused "a copy from node 3" --data data-4 "${AT_4[@]}" "${JOIN[@]}" --token "$(new_token)"
"$TROUPE_BIN" cert node 10.0.0.4 --out data-4/certs 2>/dev/null
is_refused "node 3 runs at 10.0.0.3:20160" --data data-4
step "and if the copy does not know where it came from, the others refuse it"
jq 'map(select(.[0].id != 3))' data-3/nodes.json >data-4/nodes.json
start_on 4
wait_until 30 "node 1 refuses the copy" has_logged 1 "node 3 runs at 10.0.0.3:20160"
kill_on 4
get /v1/cluster
expect '[.nodes[].grpc] == ["10.0.0.1:20160", "10.0.0.2:20160", "10.0.0.3:20160"]'

step "with an empty disk and a new token it is admitted; once it is removed, its certificate is worthless"
rm -r data-4
ctl config set schedule.balance=false
start_on 4 "${JOIN[@]}" --token "$(new_token)"
wait_for_node 4
ctl store drain 4
wait_until 60 "Store 4 is removed" ctl store remove 4 --yes
kill_on 4
for host in 1 2; do
    wait_until 30 "node $host refuses it" fails_with "was removed" --url "$(url "$host")" --certs data-4/certs kv get hello
done
is_refused "was removed" --data empty --certs data-4/certs "${AT_4[@]}" "${JOIN[@]}"
get /v1/audit
expect '[.items[].detail | select(startswith("admitted node"))[14:15]] | unique == ["2", "3", "4"]'

step "change to your own authority while nodes 1 and 2 keep running"
cp -r admin former
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=next \
    -addext keyUsage=critical,keyCertSign -keyout next.key -out next.crt 2>/dev/null
for folder in admin former data-{1,2,3}/certs; do cat next.crt >>"$folder/ca.crt"; done
issue next admin/client admin extendedKeyUsage=clientAuth
wait_for_both "trusts both authorities"
for host in 1 2 3; do issue_node next "data-$host/certs" "$host"; done
wait_for_both "uses its new certificate" --cacert next.crt
for folder in admin data-{1,2,3}/certs; do cp next.crt "$folder/ca.crt"; done
for host in 1 2; do
    wait_until 30 "node $host distrusts the former authority" \
        fails_with "an authority that it does not trust" --url "$(url "$host")" --certs former kv get hello
done

step "node 3 reconnects with its new certificate, and takes over from node 1"
cp next.key data-3/certs/ca.key
start_on 3
wait_ready 60 3
[[ $(new_token) != *"$(fingerprint_of next.crt)"* ]] || fail "PD has stored the key of your own authority"
has_logged 3 "ignoring ca.key" || fail "node 3 did not warn of that key"
kill_on 1
use_node 3
get '/v1/kv/keys/hello?timeout=25s'
expect_json .value world
! grep -r -l "${used##*_}" node-*.log data-* || fail "the join token was stored"
step "done"
