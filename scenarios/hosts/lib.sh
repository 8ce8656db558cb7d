# For scenarios whose hosts are network namespaces; source this file first, instead of lib.sh. Host N is 10.0.0.N.
# shellcheck shell=bash
if [ -z "${IN_NAMESPACE:-}" ]; then
    flags=-rn
    ! unshare -n true 2>/dev/null || flags=-n
    unshare "$flags" true || { echo "this scenario needs network namespaces; run it as root, or allow user namespaces" && exit 1; }
    IN_NAMESPACE=1 exec unshare "$flags" bash "$0"
fi
# shellcheck source=scenarios/lib.sh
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

# HOST [ARGS]
start_on() {
    nsenter -t "${HOSTS[$1]}" -n "$TROUPE_BIN" start --fast-clock --data "data-$1" "${@:2}" >>"node-$1.log" 2>&1 &
    NODES[$1]=$!
    disown
}
wait_for_node() { wait_until 60 "node $1 is up" curl -sSf "https://10.0.0.$1:20180/v1/cluster"; }
kill_on() {
    kill -9 "${NODES[$1]}"
    wait_until 10 "node $1 is gone" is_gone "${NODES[$1]}"
}
new_token() { "$TROUPE_BIN" join-token -o json | jq -r .token; }
has_logged() { grep -q "$2" "node-$1.log"; }
has_three_replicas() {
    ctl regions
    expect '.items | length == 3 and all(.peers | map(select(.role == "voter")) | length == 3)'
}

ip link add name hub up type bridge
ip address add 10.0.0.100/24 dev hub
