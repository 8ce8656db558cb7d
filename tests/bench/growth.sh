#!/usr/bin/env bash
# Measures how the cost of a put and a get grows along one axis at a time, and prints Markdown tables.
#
#   growth.sh BENCH DIR [AXIS=VALUE,VALUE…[/AXIS=VALUE]…]…
#
# BENCH is the troupe-bench binary, and DIR takes the servers' data and each point's result. The axes are
# clients, value-bytes, keys, regions, nodes and cores; those after a slash are fixed for that curve.
# Each point is one short run through BatchCommands on a fresh cluster.
set -euo pipefail

[ $# -ge 2 ] || { sed -n '2,8s/^# \{0,1\}//p' "$0" >&2; exit 2; }
bench=$1 dir=$2
shift 2
[ $# -gt 0 ] || set -- clients=1,16,256,1024 value-bytes=64,1024,8192,65536 \
    keys=100000,1000000,10000000,100000000/nodes=1/value-bytes=64 \
    regions=1,100,5000 regions=1,100,10000,100000/nodes=1 nodes=1,3,5 cores=1,2

# One Raft entry creates all initial Regions, so it must be allowed to be large. The rest restores the
# default timers: with the demo's, each active replica would tick ten times as often.
REGION_SETTINGS=(raft.max-entry-bytes=64MiB raft.tick=1s raft.lease=9s raft.support=2500ms raft.sleep-after=10s
    pd.store-heartbeat=10s pd.store-silent-after=30s pd.region-heartbeat=1m gc.safe-point-trust=1m storage.flush-interval=1m)

# AXIS VALUE [AXIS=VALUE]…: prints the point as JSON.
measure() {
    local -A point=([clients]=256 [keys]=100000)
    local name fixed options=() confined=()
    case $1 in
    # 100,000 of the largest values would take 20 GB.
    value-bytes) point[keys]=5000 ;;
    keys) options=(--sorted-preload) ;;
    regions) options=(--binary-keys --sorted-preload "${REGION_SETTINGS[@]/#/--set=}") ;;
    esac
    for fixed in "$1=$2" "${@:3}"; do point[${fixed%%=*}]=${fixed#*=}; done
    if [ -n "${point[cores]:-}" ]; then
        [ "${point[cores]}" -le "$(nproc)" ] || { echo "growth.sh: there are only $(nproc) cores" >&2; exit 2; }
        # The load generator shares these cores.
        confined=(taskset --cpu-list "0-$((point[cores] - 1))")
        unset 'point[cores]'
    fi
    for name in "${!point[@]}"; do options+=("--$name" "${point[$name]}"); done
    # Run gets first, before the puts cause compactions. The preload may still leave some running.
    "${confined[@]}" "$bench" run --quick --no-ceiling --targets troupe-batch --workloads get,put --verify 200 \
        --dir "$dir" --out "$dir/growth$(printf -- -%s "$@").json" --output json "${options[@]}" |
        jq --argjson x "$2" '.repetitions[0] | select(.void == null) | .cells | INDEX(.workload) + {$x}'
}

# AXIS: turns points into a table. A slope of 1 means that CPU time grows in proportion, and 0 that it is flat.
tabulate() {
    jq --slurp --raw-output --arg axis "$1" '
        def row: "| " + join(" | ") + " |";
        def figures: (.ops_per_second | round), (.latency_us.p99 / 100 | round / 10), (.servers.cpu_us | round);
        def slope(cell): ((last | cell.servers.cpu_us) / (first | cell.servers.cpu_us) | log)
            / (last.x / first.x | log) * 100 | round / 100;
        ([$axis, "puts/s", "p99 ms", "CPU µs", "gets/s", "p99 ms", "CPU µs", "MiB", "steal %"] | row, (map("---") | row)),
        (.[] | [.x, (.put, .get | figures), (.put.servers.memory_bytes / 1048576 | round),
            ([.put, .get | .steal_percent] | max | round)] | row),
        (select(length > 1) | ["slope", "", "", slope(.put), "", "", slope(.get), "", ""] | row), ""'
}

for curve in "$@"; do
    IFS=/ read -r -a parts <<<"$curve"
    IFS=, read -r -a values <<<"${parts[0]#*=}"
    for value in "${values[@]}"; do measure "${curve%%=*}" "$value" "${parts[@]:1}"; done | tabulate "${curve%%=*}"
done
