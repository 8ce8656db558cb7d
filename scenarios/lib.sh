# Assertions and helpers for scenarios; source this file first. Requires bash, curl and jq. Some
# scenarios also need python3.
#
#   step TEXT                          announces the next step
#   use_node N                         sends later requests to node N (numbered from 1)
#   get|put|post|delete PATH [ARGS]    sends a request; sets STATUS and BODY. ARGS go to curl
#   expect_status CODE                 checks the last STATUS
#   expect_json FILTER VALUE           checks the result of a jq filter on the last BODY
#   expect EXPRESSION                  checks that a jq expression is true of the last BODY
#   wait_until SECONDS WHAT COMMAND    retries COMMAND until it succeeds; fails on timeout
#   kill_node N · restart_node N       kills with -9 · restarts with the same command line
#   fault JSON · undo_faults           posts to /v1/faults · undoes all; needs `# options: --faults`
#   join_node [ARGS]                   starts another node, which gets the next number
#   troupe ARGS · ctl ARGS             runs `troupe` · `troupe ctl`; sets BODY to its JSON output
#   start_load · stop_load             starts the writers of load.py · stops them and checks their writes
#   use_certs DIR                      sends later requests with TLS, and the client certificate in DIR
#   fails_with REASON ARGS             checks that `troupe ARGS` fails for this reason
#   wait_ready SECONDS N…              waits until these nodes are ready
set -Eeuo pipefail

: "${TROUPE_URLS:?run me with: troupe scenario run}"
read -r -a NODE_URLS <<<"$TROUPE_URLS"
export PYTHONDONTWRITEBYTECODE=1
# Scenarios in Python can `import troupe`.
PYTHONPATH=$(realpath -m "$(dirname "${BASH_SOURCE[0]}")/../http_api/python")${PYTHONPATH:+:$PYTHONPATH}
export PYTHONPATH
BASE=${NODE_URLS[0]}
STATUS=
BODY=
LAST_REQUEST=

step() { printf -- '- %s\n' "$*"; }

# Fails the scenario, printing the script line and the last request and response.
fail() {
    local frame
    {
        printf 'FAILED: %s\n' "$*"
        for ((frame = 1; frame < ${#FUNCNAME[@]}; frame++)); do
            [ "${BASH_SOURCE[frame]}" = "${BASH_SOURCE[0]}" ] && continue
            printf '  at %s:%s\n' "${BASH_SOURCE[frame]##*/}" "${BASH_LINENO[frame - 1]}"
            break
        done
        if [ -n "$LAST_REQUEST" ]; then
            printf '  request: %s\n  status:  %s\n' "$LAST_REQUEST" "$STATUS"
            printf '  body:    %.1000s\n' "$BODY"
        fi
    } >&2
    exit 1
}
trap 'fail "a command failed: $BASH_COMMAND"' ERR

url() { printf '%s' "${NODE_URLS[$1 - 1]}"; }
use_node() { BASE=$(url "$1"); }

# Set IDENTITY to other arguments for curl to be someone else, or no one.
use_certs() {
    export TROUPE_CERTS=$1
    IDENTITY=(--cert "$1/client.crt" --key "$1/client.key")
    curl() { command curl --noproxy '*' --cacert "$TROUPE_CERTS/ca.crt" "${IDENTITY[@]}" "$@"; }
}
[ -z "${TROUPE_CERTS:-}" ] || use_certs "$TROUPE_CERTS"

# METHOD PATH [curl arguments]. STATUS is 000 if there was no response.
request() {
    local method=$1 path=$2 answer
    shift 2
    LAST_REQUEST="$method $BASE$path $*"
    answer=$(curl -sS --max-time 30 -X "$method" -w '\n%{http_code}' "$@" "$BASE$path" 2>&1) || true
    STATUS=${answer##*$'\n'}
    BODY=${answer%$'\n'*}
}
get() { request GET "$@"; }
put() { request PUT "$1" --data-binary "$2" "${@:3}"; }
post() { request POST "$1" -H 'Content-Type: application/json' --data-binary "$2" "${@:3}"; }
delete() { request DELETE "$@"; }

expect_status() {
    [ "$STATUS" = "$1" ] || fail "expected status $1, got $STATUS"
}
expect_json() {
    local actual
    actual=$(jq -r "$1" <<<"$BODY" 2>&1) || fail "cannot evaluate $1: $actual"
    [ "$actual" = "$2" ] || fail "expected $1 to be '$2', got '$actual'"
}
expect() {
    jq -e "$1" <<<"$BODY" >/dev/null 2>&1 || fail "expected $1"
}

# SECONDS WHAT COMMAND…: retries COMMAND in a subshell, so it can use the assertions above.
wait_until() {
    local limit=$1 what=$2 began=$SECONDS output
    shift 2
    until output=$(trap - ERR && "$@" 2>&1); do
        if ((SECONDS - began >= limit)); then
            fail "timed out after $limit s waiting until $what; last output: $output"
        fi
        # Each attempt starts several programs, which in a long wait would take half a core.
        if ((SECONDS - began < 4)); then sleep 0.1; else sleep 0.4; fi
    done
}

# Prints the time on a monotonic clock, in milliseconds.
now_ms() {
    local uptime
    read -r uptime _ </proc/uptime
    printf '%d' $((${uptime%.*} * 1000 + 10#${uptime#*.} * 10))
}

control() { jq -r "$1" "$TROUPE_CONTROL"; }
node_pid() { control ".nodes[$1 - 1].pid"; }
node_id() { control ".nodes[$1 - 1].id"; }
node_number() { control ".nodes | map(.id == $1) | index(true) // error(\"no node has the id $1\") | . + 1"; }

# A killed process shows as a zombie immediately, while its threads are still closing files and sockets.
is_running() {
    local state
    read -r _ _ state _ 2>/dev/null <"/proc/$1/stat" || return 1
    [[ $state != [ZX] ]] || (($(ls "/proc/$1/task" 2>/dev/null | wc -l) > 1))
}
is_gone() { ! is_running "$1"; }

# Kills a node with -9 and waits until the process is gone.
kill_node() {
    local pid
    pid=$(node_pid "$1")
    kill -9 "$pid"
    wait_until 60 "process $pid is gone" is_gone "$pid"
}

# Restarts a killed node with its original command line.
restart_node() {
    local command pid next="$TROUPE_CONTROL.next"
    is_gone "$(node_pid "$1")" || return 0
    mapfile -d '' -t command < <(jq -j ".nodes[$1 - 1].command[] | ., \"\\u0000\"" "$TROUPE_CONTROL")
    "${command[@]}" >>"$TROUPE_SCRATCH/node-$1.log" 2>&1 &
    pid=$!
    disown "$pid"
    jq ".nodes[$1 - 1].pid = $pid" "$TROUPE_CONTROL" >"$next"
    mv "$next" "$TROUPE_CONTROL"
}

fault() { post /v1/faults "$1" && expect_status 201; }
undo_faults() { delete /v1/faults && expect_status 200; }
# PATTERN: succeeds if an event of the demo's timeline matches.
has_happened() {
    get /v1/faults/timeline
    jq -e --arg pattern "$1" 'any(.events[]; .text | test($pattern))' <<<"$BODY" >/dev/null
}

is_ready() { curl -sS -f --max-time 5 -o "$TROUPE_SCRATCH/ready" "$(url "$1")/readyz"; }
wait_ready() {
    local limit=$1 node
    shift
    for node in "$@"; do
        wait_until "$limit" "node $node is ready" is_ready "$node"
    done
}

# KEY [SPACE]: prints the number (from 1) of the node that leads the key's Region. SPACE is kv (default) or raw.
node_that_leads() {
    local store id
    get "/v1/regions?space=${2:-kv}&key=$(jq -rn --arg key "$1" '$key | @uri')"
    store=$(jq -er '.items[0].leader.store' <<<"$BODY") || return 1
    get "/v1/stores/$store"
    id=$(jq -er '.node' <<<"$BODY") || return 1
    node_number "$id"
}

# Prints the number of the node that leads the Placement Driver.
node_that_leads_pd() {
    local id
    get /v1/cluster
    id=$(jq -er '.pd_leader.node' <<<"$BODY") || return 1
    node_number "$id"
}

# Prints the row count, size and checksum of the raw space on one line.
checksum() {
    post /v1/raw/checksum '{}'
    expect_status 200
    jq -er '"\(.rows) rows, \(.bytes) bytes, checksum \(.checksum)"' <<<"$BODY"
}

# Prints a port and leaves it in TIME_WAIT. For a minute, the kernel will not assign it again, but a
# server that sets SO_REUSEADDR can listen on it.
free_port() {
    python3 -c 'import socket
server = socket.create_server(("127.0.0.1", 0))
with socket.create_connection(server.getsockname()):
    server.accept()[0].close()
print(server.getsockname()[1])'
}

# [ARGS]: starts a node with further arguments for `troupe start`. It gets the next number.
start_node() {
    local number=$((${#NODE_URLS[@]} + 1)) http
    http=127.0.0.1:$(free_port)
    "$TROUPE_BIN" start --fast-clock --http "$http" --data "$TROUPE_SCRATCH/node-$number" "$@" \
        >"$TROUPE_SCRATCH/node-$number.log" 2>&1 &
    disown
    NODE_URLS+=("http://$http")
}
join_node() {
    start_node --grpc "127.0.0.1:$(free_port)" --join "${BASE#http://}" "$@"
    wait_ready 60 "${#NODE_URLS[@]}"
}

troupe() {
    LAST_REQUEST="troupe $*" STATUS=
    BODY=$("$TROUPE_BIN" --url "$BASE" --output json "$@" 2>"$TROUPE_SCRATCH/stderr") ||
        fail "the command failed: $(cat "$TROUPE_SCRATCH/stderr")"
}

# NAME EXPRESSION: checks a job.
job_is() { get "/v1/jobs/$1" && expect "$2"; }

# SPACE [QUERY]: prints the row count and checksum of an export.
exported() {
    curl -sS -H 'Accept: application/x-ndjson' "$BASE/v1/$1/scan?${2:-}" | tail -n 1 |
        jq -er 'select(.done) | "\(.rows) rows, checksum \(.checksum)"'
}

ctl() {
    LAST_REQUEST="troupe ctl $*" STATUS=
    BODY=$("$TROUPE_BIN" --url "$BASE" --output json ctl "$@" 2>&1) || fail "the command failed"
}

fails_with() {
    local output
    if output=$("$TROUPE_BIN" "${@:2}" 2>&1); then fail "the command succeeded"; fi
    [[ $output == *"$1"* ]] || fail "expected '$1', got: $output"
}

# ROWS BYTES: imports raw rows with values of this size, spread evenly over the key space.
import_rows() {
    python3 - "$1" "$2" >"$TROUPE_SCRATCH/rows.ndjson" <<'PYTHON'
import json, os, sys
rows, size = map(int, sys.argv[1:])
for i in range(rows):
    print(json.dumps({"key": {"hex": f"{i * 256 // rows:02x}{i:08x}"}, "value": os.urandom(size // 2).hex()}))
PYTHON
    BODY=$(curl -sS -N --max-time 120 -X POST -H 'Content-Type: application/x-ndjson' \
        -T "$TROUPE_SCRATCH/rows.ndjson" "$BASE/v1/raw/import" | tail -n 1)
    expect_json .done true
    expect_json .rows "$1"
}

acknowledged() { wc -l <"$TROUPE_SCRATCH/acknowledged"; }
has_acknowledged() { (($(acknowledged) >= $1)); }
# COUNT: waits for this many more acknowledged writes.
wait_for_writes() { wait_until 60 "$1 more writes are acknowledged" has_acknowledged $(($(acknowledged) + $1)); }

# [URL…]: starts the writers, by default on all nodes.
start_load() {
    (($# > 0)) || set -- "${NODE_URLS[@]}"
    touch "$TROUPE_SCRATCH/acknowledged"
    python3 "$(dirname "${BASH_SOURCE[0]}")/load.py" write "$TROUPE_SCRATCH" "$@" &
    LOAD_PID=$!
}

# [NODE…]: stops the writers, and reads their writes back through these nodes; by default, the current one.
stop_load() {
    local urls=() node address
    for node in "$@"; do urls+=("$(url "$node")"); done
    touch "$TROUPE_SCRATCH/stop"
    wait "$LOAD_PID" || fail "a writer got an unexpected response"
    for address in "${urls[@]:-$BASE}"; do
        python3 "$(dirname "${BASH_SOURCE[0]}")/load.py" verify "$TROUPE_SCRATCH" "$address" ||
            fail "$address lost writes"
    done
}

# Succeeds if no operator is running and every Region meets its rule.
is_placed() {
    ctl operators --state running
    expect '.items == []'
    ctl rule check
    expect '.items == []'
}
