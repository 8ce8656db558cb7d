#!/usr/bin/env bash
# title: A short benchmark of a running cluster gives plausible results and loses no writes
# nodes: 3
# regions: 4
# options: --fixed-regions
# timeout: 2m
source "$(dirname "$0")/lib.sh"

BENCH=$(dirname "$TROUPE_BIN")/troupe-bench
[ -x "$BENCH" ] || fail "$BENCH has not been built: use make scenario NAME=bench"

KEYS=2000
RATE=100
result=$TROUPE_SCRATCH/bench.json

step "measure puts, gets and a mix, in closed loops and at $RATE requests per second"
pids=$(control '[.nodes[].pid | tostring] | join(",")')
"$BENCH" run --targets running --url "$BASE" --pids "$pids" --keys "$KEYS" \
    --clients 1,8 --workloads put,get,mixed --value-bytes 256 --repetitions 1 --rate "$RATE" \
    --warm-up 200ms --duration 800ms --verify 1000 --out "$result" >"$TROUPE_SCRATCH/table"
[ "$(grep -c '^running ' "$TROUPE_SCRATCH/table")" = 9 ] || fail "expected nine rows in the table"
BODY=$(<"$result")
LAST_REQUEST="troupe-bench run"

step "every measurement has requests, no errors, and percentiles in order"
expect_json .schema troupe-bench/1
expect_json '.repetitions | length' 1
expect_json '.repetitions[0].void' null
expect_json '.repetitions[0].cells | length' 9
expect '[.repetitions[0].cells[] | .operations > 0 and .errors == 0 and .unanswered == 0] | all'
expect '[.repetitions[0].cells[].latency_us
    | 0 < .p50 and .p50 <= .p95 and .p95 <= .p99 and .p99 <= .p999 and .p999 <= .max] | all'
expect '[.repetitions[0].cells[] | .client_cpu_us >= 0 and .servers.memory_bytes > 1000000] | all'

step "an open loop holds its rate; a closed loop is limited by latency"
expect "[.repetitions[0].cells[] | select(.rate == $RATE) | .ops_per_second >= 0.5 * $RATE
    and .ops_per_second <= 1.5 * $RATE] | length == 3 and all"
expect '[.repetitions[0].cells[] | select(.rate == null)
    | (.ops_per_second * .latency_us.mean / 1e6 / .clients) | . > 0.5 and . < 1.5] | all'

step "puts are synced and written by three nodes, gets are not"
expect '[.repetitions[0].cells[] | select(.workload == "put") | .servers.syncs > 0.2
    and (.servers.written_bytes // 257) > 256] | all'
expect '[.repetitions[0].cells[] | select(.workload == "get" and .clients == 8)
    | .servers.syncs < 0.5] | all'

step "acknowledged writes can be read back"
expect_json '.repetitions[0].verified' 1000
expect_json '.repetitions[0].wrong' 0
post /v1/raw/scan '{"prefix": "bench-", "limit": 1}'
expect_json '.items | length' 1

step "the load generator was measured too"
BODY=$(<"$result")
expect '[.ceilings[0].cells[] | .errors == 0 and .operations > 1000 and .client_cpu_us > 0]
    | length == 2 and all'

step "comparing a result with itself shows no difference, and a report can be generated"
"$BENCH" compare "$result" "$result" -o json >"$TROUPE_SCRATCH/compared"
BODY=$(<"$TROUPE_SCRATCH/compared")
expect '[.items[].verdict == "noise"] | length > 9 and all'
"$BENCH" report "$result" --out "$TROUPE_SCRATCH/page"
for file in RESULTS.md result.json throughput-256.svg p50-256.svg p99-256.svg server-cpu-256.svg; do
    [ -s "$TROUPE_SCRATCH/page/$file" ] || fail "$file was not written"
done
step "YCSB's inserts can be read, and scans and multi-gets return the expected rows"
"$BENCH" run --targets running --url "$BASE" --keys "$KEYS" --clients 8 --workloads ycsb-d,ycsb-e,ycsb-f,multi-get \
    --quick --no-ceiling --warm-up 0s --duration 400ms --verify 100 --out "$result" >/dev/null
BODY=$(<"$result")
expect '[.repetitions[0].cells[] | .operations > 0 and .errors == 0] | length == 4 and all'

step "unary calls, BatchCommands and HTTP/2 can be measured, each on a cluster of its own"
"$BENCH" run --targets troupe-grpc,troupe-batch,troupe-http2 --sorted-preload --dir "$TROUPE_SCRATCH" --keys 200 --regions 2 --clients 8 --workloads mixed \
    --quick --no-ceiling --warm-up 0s --duration 800ms --verify 100 --out "$result" >/dev/null
BODY=$(<"$result")
expect '[.repetitions[] | .verified == 100 and .wrong == 0 and .cells[0].operations > 0] | length == 3 and all'

step "the puts on one HTTP/2 connection share their syncs"
"$BENCH" run --targets troupe-http2 --dir "$TROUPE_SCRATCH" --nodes 1 --regions 1 --keys 200 --clients 64 --grpc-connections 1 \
    --workloads put --quick --no-ceiling --warm-up 200ms --duration 800ms --verify 100 --out "$result" >/dev/null
BODY=$(<"$result")
expect '.repetitions[0].cells[0] | .operations > 0 and .errors == 0 and .servers.syncs < 0.5'

step "the TiKV client reaches Regions beyond its first page of routes"
"$BENCH" run --targets troupe-batch --binary-keys --dir "$TROUPE_SCRATCH" --nodes 1 --regions 1200 --keys 200 --clients 8 \
    --workloads get --quick --no-ceiling --warm-up 0s --duration 1s --verify 100 --out "$result" >/dev/null
BODY=$(<"$result")
expect '.repetitions[0] | .verified == 100 and .wrong == 0 and .cells[0].errors == 0'
step "done"
