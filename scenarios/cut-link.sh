#!/usr/bin/env bash
# title: Two hosts that cannot reach each other keep serving through the third, also after a restart
# nodes: 1
# regions: 1
# timeout: 4m
# parallel: yes
#
# Each host is a network namespace with an address of its own. The runner's cluster is not used.
# shellcheck source=scenarios/hosts/lib.sh
source "$(dirname "$0")/hosts/lib.sh"

# FROM TO: packets go to a hardware address that nobody has, so they vanish without an error.
drop_packets() { on "$1" ip neighbour replace "10.0.0.$2" lladdr 02:00:00:00:00:99 dev eth0 nud permanent; }
# NODE COUNT
relays() { use_node "$1" && get /metrics && grep -qx "troupe_relayed_nodes $2" <<<"$BODY"; }
# NODE VALUE
serves() {
    use_node "$1"
    put '/v1/kv/keys/greeting?timeout=2s' "$2" && expect_status 200
    get '/v1/kv/keys/greeting?timeout=2s' && expect_json .value "$2"
}
names_the_link() {
    get /v1/problems
    expect 'any(.items[]; .kind == "link_cut" and (.why | contains("through node '"$relay"'")))'
    expect 'all(.items[]; .kind | IN("pd_down", "no_majority", "store_down", "node_silent") | not)'
}

step "start three hosts with TLS"
for host in 1 2 3; do add_host "$host"; done
on 1 "$TROUPE_BIN" init --host 10.0.0.1 --data data-1 --out admin >/dev/null
use_certs admin
export TROUPE_URL=10.0.0.1:20180
use_node 1
start_on 1
wait_ready 60 1
for host in 2 3; do
    start_on "$host" --join 10.0.0.1 --token "$(new_token)"
    wait_for_node "$host"
done
wait_until 60 "every Region has three replicas" has_three_replicas
get /v1/cluster
pd=$(jq -er .pd_leader.node <<<"$BODY")
far=$((pd % 3 + 1))
relay=$((far % 3 + 1))

step "cut node $far off from PD's leader, node $pd"
drop_packets "$far" "$pd"
drop_packets "$pd" "$far"
for host in "$far" "$pd"; do
    wait_until 30 "node $host uses a relay" relays "$host" 1
    wait_until 30 "node $host serves" serves "$host" hello
    use_node "$host"
    wait_until 30 "node $host names the link and the relay" names_the_link
    has_logged "$host" "through a relay" || fail "node $host has not logged the relay"
done

step "node $relay must not stop"
get "/v1/nodes/can-stop?node=$relay"
expect 'tostring | contains("reach each other through this one")'

step "restart node $far during the cut"
kill_on "$far"
start_on "$far"
wait_ready 60 "$far"
wait_until 30 "it serves" serves "$far" again

step "heal the link"
on "$far" ip neighbour delete "10.0.0.$pd" dev eth0
on "$pd" ip neighbour delete "10.0.0.$far" dev eth0
for host in "$far" "$pd"; do wait_until 90 "node $host goes direct" relays "$host" 0; done
wait_until 30 "node $far serves" serves "$far" healed
step "done"
