#!/usr/bin/env bash
# title: Leaders stay in Europe, and stale reads are local everywhere; Asia is cut off, and catches up
# nodes: 1
# regions: 1
# timeout: 5m
source "$(dirname "$0")/lib.sh"
WAN="$(dirname "$0")/wan.py"
PLACES=(us eu asia)
STALE='consistency=stale&max_staleness=5s'

leaders_are_in_europe() {
    ctl regions
    expect '.items | length == 3 and all(.leader.store == 2 and (.peers | length == 3))'
}
# KEY VALUE [QUERY]
reads() {
    get "/v1/kv/keys/$1?${3:-$STALE}&timeout=1s"
    expect_json .value "$2"
}
is_too_old() {
    get "/v1/kv/keys/greeting?$STALE&timeout=500ms"
    expect_json .code DATA_NOT_READY
}
writes() {
    put "/v1/kv/keys/$1?timeout=3s" "$2"
    expect .version
}
all_sleep() {
    get '/v1/actors?state=asleep'
    expect '.items | length == 2'
}

step "start a node in each of three places, with round trips of 80 to 150 ms between them"
# These nodes talk through a proxy, so they replace the usual one.
kill_node 1
NODE_URLS=() routes=()
for place in "${PLACES[@]}"; do routes+=("$place:$(free_port):$(free_port)"); done
python3 "$WAN" proxy "$TROUPE_SCRATCH" "${routes[@]}" &
join=()
for route in "${routes[@]}"; do
    IFS=: read -r place front back <<<"$route"
    start_node --grpc "127.0.0.1:$back" --set "node.advertise-grpc=127.0.0.1:$front" --label "region=$place" \
        --set cluster.bootstrap-stores=3 "${join[@]}"
    echo $! >"$TROUPE_SCRATCH/$place.pid"
    use_node "${#NODE_URLS[@]}"
    wait_until 60 "the node in $place has joined" ctl cluster
    join=(--join "${NODE_URLS[0]#http://}")
done
wait_ready 90 1 2 3

step "a rule wants one voter in each place, and all leaders in Europe"
use_node 2
ctl rule set world/all --space all --voters 3 --isolation region --leaders region=eu
wait_until 60 "all leaders are in Europe" leaders_are_in_europe
wait_until 30 "the cluster takes writes" writes greeting hello
put /v1/raw/keys/greeting hello

for node in 1 2 3; do
    use_node "$node"
    wait_until 30 "node $node has the value" reads greeting hello
    write=$(python3 "$WAN" time PUT "$BASE/v1/kv/keys/counter" 5)
    fresh=$(python3 "$WAN" time GET "$BASE/v1/kv/keys/greeting" 5)
    BODY=$(python3 "$WAN" time GET "$BASE/v1/kv/keys/greeting?$STALE" 300)
    expect ".median < 5 and $write.median >= 80"
    step "$(jq -r --arg place "${PLACES[node - 1]}" "\"\\(\$place): write \\($write.median) ms, read \\($fresh.median) ms, \
stale read \\(.median) ms (p99 \\(.p99) ms)\"" <<<"$BODY")"
done

step "once the Regions sleep, their resolved timestamps still advance"
wait_until 60 "the replicas in Asia sleep" all_sleep
get /v1/ts
wait_until 30 "Asia has resolved the present" reads greeting hello "consistency=stale&at=$(jq -r .ts <<<"$BODY")"
all_sleep
curl -si "$BASE/v1/raw/keys/greeting?$STALE" | grep -i '^kv-staleness-ms\|^kv-served-by'

step "cut off Asia: it serves what it has, and says when that is too old"
touch "$TROUPE_SCRATCH/asia.cut"
wait_until 30 "Asia's data is older than 5 s" is_too_old
get '/v1/raw/scan?consistency=stale&max_staleness=1m'
expect_json '.items[0].value' hello
reads greeting hello 'consistency=stale&max_staleness=1m'

step "the other two go on"
use_node 1
writes greeting goodbye
wait_until 30 "America sees the new value" reads greeting goodbye

step "Asia comes back and catches up"
rm "$TROUPE_SCRATCH/asia.cut"
use_node 3
began=$(now_ms)
wait_until 60 "Asia sees the new value" reads greeting goodbye
step "caught up after $(($(now_ms) - began)) ms"
wait_until 30 "all leaders are in Europe" leaders_are_in_europe
