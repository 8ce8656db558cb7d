#!/usr/bin/env bash
# title: Three hosts form a cluster over TLS and change their authority; a fourth is refused, and told why
# nodes: 1
# regions: 1
# timeout: 3m
#
# Each host is a network namespace with an address of its own. The runner's cluster is not used.
if [ -z "${IN_NAMESPACE:-}" ]; then
    flags=-rn
    ! unshare -n true 2>/dev/null || flags=-n
    unshare "$flags" true || { echo "this scenario needs network namespaces; run it as root, or allow user namespaces" && exit 1; }
    IN_NAMESPACE=1 exec unshare "$flags" bash "$0"
fi
source "$(dirname "$0")/lib.sh"
NODE_URLS=(https://10.0.0.{1,2,3}:20180)
declare -a HOSTS NODES

add_host() {
    unshare -n sleep infinity >/dev/null 2>&1 &
    HOSTS[$1]=$!
    wait_until 10 "host $1 has a namespace" test ! "/proc/$!/ns/net" -ef "/proc/$$/ns/net"
    ip link add name "host$1" master hub up type veth peer name eth0 netns "$!"
    on "$1" sh -c "ip address add 10.0.0.$1/24 dev eth0 && ip link set eth0 up && ip link set lo up"
}
on() { nsenter -t "${HOSTS[$1]}" -n "${@:2}"; }

new_authority() {
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj "/CN=$1" \
        -addext keyUsage=critical,keyCertSign -keyout "$1.key" -out "$1.crt" 2>/dev/null
}
# AUTHORITY FILE EXTENSIONS [DAYS]: writes FILE.key and FILE.crt.
issue() {
    mkdir -p "$(dirname "$2")"
    openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=${2##*/}" -keyout "$2.key" 2>/dev/null |
        openssl x509 -req -CA "$1.crt" -CAkey "$1.key" -CAcreateserial -days "${4:-30}" \
            -extfile <(printf '%b' "$3") -out "$2.crt" 2>/dev/null
}
# AUTHORITY DIR HOST [DAYS]
issue_node() { issue "$1" "$2/node" "extendedKeyUsage=serverAuth,clientAuth\nsubjectAltName=IP:10.0.0.$3" "${4:-}"; }
issue_client() { issue "$1" "$2/client" extendedKeyUsage=clientAuth; }

# HOST DATA CERTS: sets COMMAND to the command line of a node.
node_command() {
    COMMAND=(nsenter -t "${HOSTS[$1]}" -n "$TROUPE_BIN" start --fast-clock --data "$2" --certs "$3"
        --http "10.0.0.$1:20180" --grpc "10.0.0.$1:20160")
    [ "$1" = 1 ] || COMMAND+=(--join 10.0.0.1:20180)
}
start_on() {
    node_command "$1" "data-$1" "certs-$1"
    "${COMMAND[@]}" >>"node-$1.log" 2>&1 &
    NODES[$1]=$!
    disown
}
kill_on() {
    kill -9 "${NODES[$1]}"
    wait_until 10 "node $1 is gone" is_gone "${NODES[$1]}"
}
# DATA CERTS REASON: starts a node on host 4, which must exit and give this reason.
is_refused() {
    local output
    node_command 4 "$1" "$2"
    if output=$(timeout 30 "${COMMAND[@]}" --log-level error 2>&1); then fail "the node was not refused"; fi
    [[ $output == *"$3"* ]] || fail "expected '$3', got: $output"
    printf '  %s\n' "$output"
}
has_logged() { grep -q "$2" "node-$1.log"; }
# REASON ARGS: succeeds if `troupe ARGS` fails with this reason.
fails_with() {
    local output
    if output=$("$TROUPE_BIN" "${@:2}" 2>&1); then fail "the command succeeded"; fi
    [[ $output == *"$1"* ]] || fail "expected '$1', got: $output"
}
# WHAT CURL_ARGS: waits until nodes 1 and 2 accept such a request.
wait_for_both() {
    for host in 1 2; do wait_until 30 "node $host $1" curl -sSf "${@:2}" "$(url "$host")/v1/cluster"; done
}
has_three_replicas() {
    ctl regions
    expect '.items | length == 3 and all(.peers | map(select(.role == "voter")) | length == 3)'
}

IDENTITY=(--cert admin/client.crt --key admin/client.key)
curl() { command curl --noproxy '*' --cacert admin/ca.crt "${IDENTITY[@]}" "$@"; }
export TROUPE_CERTS=admin

ip link add name hub up type bridge
ip address add 10.0.0.100/24 dev hub
for host in 1 2 3 4; do add_host "$host"; done

step "make an authority, and certificates for three nodes and an administrator"
new_authority ours
new_authority other
issue_client ours admin
for host in 1 2 3 4; do issue_node ours "certs-$host" "$host"; done
issue_node ours expired 4 0
for folder in admin expired certs-{1,2,3,4}; do cp ours.crt "$folder/ca.crt"; done

step "start a node on each of three hosts"
use_node 1
for host in 1 2 3; do
    start_on "$host"
    wait_until 60 "node $host is up" curl -sSf "$(url "$host")/v1/cluster"
done
wait_until 60 "every Region has three replicas" has_three_replicas

step "write and read with curl and with troupe"
head -c 900000 /dev/urandom >value
put /v1/kv/keys/large @value
expect_status 200
for host in 1 2 3; do
    curl -sSf "$(url "$host")/v1/kv/keys/large?raw" | cmp - value
done
"$TROUPE_BIN" --url 10.0.0.2:20180 kv put hello world >/dev/null
[ "$("$TROUPE_BIN" --url 10.0.0.3:20180 kv get hello)" = world ] || fail "troupe read another value"
BODY=$(no_proxy='*' bash -c "$("$TROUPE_BIN" --url 10.0.0.1:20180 --show-curl ctl cluster)")
expect '.nodes | length == 3'
[ -z "$(find data-1 -perm /077)" ] || fail "other users can access $(find data-1 -perm /077)"

step "without a certificate, only the probes work"
(
    IDENTITY=()
    get /v1/kv/keys/hello
    expect_status 401
    expect_json .code UNAUTHENTICATED
    get /livez
    expect_status 200
    BASE=http://10.0.0.1:20180 get /livez
    [[ $BODY == *"requires TLS"* ]] || fail "expected advice to use TLS"
)
fails_with "is not encrypted" --url http://10.0.0.1:20180 kv put hello again

step "a fourth host is refused: with a certificate from another authority"
issue_node other forged 4
cat ours.crt other.crt >forged/ca.crt
is_refused empty forged "comes from an authority that it does not trust"
has_logged 1 "was not signed by an authority" || fail "node 1 did not log the refusal"
step "when it expects another cluster"
cp other.crt forged/ca.crt
is_refused empty forged "its certificate was not signed by an authority"
step "with an expired certificate"
is_refused empty expired "node.crt has expired"
IDENTITY=(--cert expired/node.crt --key expired/node.key)
get /v1/cluster
expect_status 000
has_logged 1 "its certificate has expired" || fail "node 1 did not log the refusal"
IDENTITY=(--cert admin/client.crt --key admin/client.key)
step "with a copy of node 3's disk and certificate, or of the disk alone"
kill_on 3
cp -r data-3 data-4
is_refused data-4 certs-3 "does not name the host of 10.0.0.4"
is_refused data-4 certs-4 "node 3 runs at 10.0.0.3:20160"
step "and if the copy does not know where it came from, the others refuse it"
jq 'map(select(.[0].id != 3))' data-3/nodes.json >data-4/nodes.json
start_on 4
wait_until 30 "node 1 refuses the copy" has_logged 1 "node 3 runs at 10.0.0.3:20160"
kill_on 4
get /v1/cluster
expect '[.nodes[].grpc] == ["10.0.0.1:20160", "10.0.0.2:20160", "10.0.0.3:20160"]'

step "replace the authority and every certificate while nodes 1 and 2 keep running"
cp -r admin former
new_authority next
for folder in admin former certs-{1,2,3}; do cat next.crt >>"$folder/ca.crt"; done
issue_client next admin
wait_for_both "trusts both authorities"
for host in 1 2 3; do issue_node next "certs-$host" "$host"; done
wait_for_both "uses its new certificate" --cacert next.crt
for folder in admin certs-{1,2,3}; do cp next.crt "$folder/ca.crt"; done
for host in 1 2; do
    wait_until 30 "node $host distrusts the former authority" \
        fails_with "an authority that it does not trust" --url "$(url "$host")" --certs former kv get hello
done

step "node 3 reconnects with its new certificate, and takes over from node 1"
start_on 3
wait_ready 60 3
kill_on 1
use_node 3
get '/v1/kv/keys/hello?timeout=25s'
expect_json .value world
step "done"
