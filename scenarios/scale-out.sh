#!/usr/bin/env bash
# title: Two nodes join under load and get their share by themselves, then two leave; no request fails
# nodes: 3
# regions: 16
# timeout: 6m
source "$(dirname "$0")/lib.sh"

# COUNT: succeeds if this many Stores have all replicas, and replicas and leaders within 10% of the mean.
is_balanced() {
    # The checks share the nodes' cores, and must not be what slows them down.
    sleep 1
    renice -n 19 -p "$BASHPID" >/dev/null
    is_placed
    ctl stores
    BODY=$(jq -c '[.items[] | select(.regions > 0) | {id, regions, leaders}]' <<<"$BODY")
    expect "length == $1"
    expect 'def even: (add / length) as $mean | all((. - $mean | fabs) <= $mean / 10);
        (map(.regions) | even) and (map(.leaders) | even)'
    jq -r '"replicas \(map(.regions)), leaders \(map(.leaders))"' <<<"$BODY" >"$TROUPE_SCRATCH/shares"
}
wait_for_balance() {
    local began=$SECONDS
    wait_until 150 "$1 Stores are balanced" is_balanced "$1"
    step "$(cat "$TROUPE_SCRATCH/shares") after $((SECONDS - began)) s"
}
# FIRST: prints the 99th percentile in milliseconds, from write number FIRST on.
p99_since() {
    tail -n "+$1" "$TROUPE_SCRATCH/latencies" | sort -n | awk '{ all[NR] = $1 } END { print all[int(NR * 0.99)] }'
}

step "import 16 MB, and let the leaders even out"
import_rows 16000 1000
wait_for_balance 3

# The default is 1s in Troupe and 4s in TiKV. All nodes share one disk and a few cores, so each copy slows all of them.
interval=${SNAPSHOT_INTERVAL:-1s}
step "start eight writers on nodes 1 to 3, and give a Store at most one new replica every $interval"
ctl config set "schedule.snapshot-interval=$interval"
LOAD_PAUSE=0.02 start_load
wait_for_writes 5000
normal=$(p99_since 100)
first=$(acknowledged)

step "two nodes join"
join_node
join_node
wait_for_balance 5
growing=$(p99_since "$first")
first=$(acknowledged)

step "drain Stores 4 and 5"
ctl store drain 4
ctl store drain 5
wait_for_balance 3
shrinking=$(p99_since "$first")
for store in 4 5; do
    wait_until 30 "Store $store is removed" ctl store remove "$store" --yes
done

step "p99 of a write: $normal ms normally, $growing ms while growing, $shrinking ms while shrinking"
stop_load
[ ! -s "$TROUPE_SCRATCH/unknown" ] || fail "$(wc -l <"$TROUPE_SCRATCH/unknown") requests failed"
step "no request failed"
# The goal is a factor of 2. On a shared machine, p99 varies more than that without any move.
factor=${P99_FACTOR:-10}
awk "BEGIN { exit !($growing < $factor * $normal && $shrinking < $factor * $normal) }" ||
    fail "p99 has grown by a factor of $factor or more"
