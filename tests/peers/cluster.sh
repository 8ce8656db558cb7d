#!/usr/bin/env bash
# Runs three local nodes of another system for comparison. Used by `troupe-bench`; also works on its own.
#
#   cluster.sh SYSTEM check        Fail unless SYSTEM is installed: etcd, postgres or zookeeper
#   cluster.sh SYSTEM start DIR    Start the nodes on free ports, with data, logs and process ids in DIR. Once
#                                  healthy, print {"endpoints":["127.0.0.1:…"],"pids":[…],"version":"…"}
#   cluster.sh SYSTEM stop DIR     Stop the nodes and keep their data
#
# Every system acknowledges a write once two of its nodes have synced it.
set -euo pipefail

usage() { sed -n '2,9s/^# \{0,1\}//p' "$0" >&2; exit 2; }

fail() { printf 'cluster.sh: %s\n' "$*" >&2; exit 1; }

missing() { fail "$1 is not installed (Debian, Ubuntu: sudo apt-get install $2)"; }

# Prints nine currently unused ports.
free_ports() {
    python3 - <<'PYTHON'
import socket
held = [socket.socket() for _ in range(9)]
for one in held:
    one.bind(("127.0.0.1", 0))
print(*[one.getsockname()[1] for one in held])
PYTHON
}

# NODE COMMAND…
launch() {
    nohup "${@:2}" </dev/null >"$dir/node$1.log" 2>&1 &
    pids[$1]=$!
    echo "$!" >>"$dir/pids"
}

# NODE CONDITION…
wait_for() {
    local until=$((SECONDS + 60)) log=$dir/node$1.log
    until "${@:2}" >/dev/null 2>&1; do
        kill -0 "${pids[$1]}" 2>/dev/null || fail "a node exited: $(tail -n 5 "$log")"
        [ "$SECONDS" -lt "$until" ] || fail "not healthy after 60 s: $(tail -n 5 "$log")"
        sleep 0.1
    done
}

check_etcd() { command -v etcd >/dev/null || missing etcd etcd-server; }

# Healthy means that a linearizable read works.
etcd_is_healthy() { curl -fsS -m 5 "http://$1/health" | jq -e '.health == "true"'; }

# Uses the default settings, except for the database's quota.
start_etcd() {
    local i members=""
    for i in 0 1 2; do
        members+="${members:+,}node$i=http://127.0.0.1:${ports[i + 3]}"
        endpoints+=("127.0.0.1:${ports[i]}")
    done
    for i in 0 1 2; do
        launch "$i" etcd --name "node$i" --data-dir "$dir/node$i" --logger zap --log-level warn \
            --listen-client-urls "http://${endpoints[i]}" \
            --advertise-client-urls "http://${endpoints[i]}" \
            --listen-peer-urls "http://127.0.0.1:${ports[i + 3]}" \
            --initial-advertise-peer-urls "http://127.0.0.1:${ports[i + 3]}" \
            --initial-cluster "$members" --initial-cluster-token "$$" \
            --quota-backend-bytes $((8 << 30))
    done
    for i in 0 1 2; do wait_for "$i" etcd_is_healthy "${endpoints[i]}"; done
    version=$(etcd --version | sed -n 's/^etcd Version: //p')
}

check_postgres() {
    # Debian keeps the server's programs off the PATH.
    PATH+=:$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)
    command -v initdb >/dev/null || missing PostgreSQL postgresql
}

sql() { psql -X -qAt -h 127.0.0.1 -p "${ports[0]}" -U postgres -c "$1"; }

has_two_standbys() { [ "$(sql "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'")" = 2 ]; }

# Starts a primary, which is the only endpoint, and two standbys.
start_postgres() {
    local i as_user=()
    # PostgreSQL refuses to run as root, and no other user may be able to reach the directory.
    [ "$(id -u)" != 0 ] || as_user=(unshare --user --map-user=65534 --map-group=65534)
    "${as_user[@]}" initdb --auth trust --username postgres --no-locale --no-sync "$dir/node0" >/dev/null
    cat >>"$dir/node0/postgresql.conf" <<CONF
listen_addresses = '127.0.0.1'
unix_socket_directories = ''
max_connections = 1100
# The table has no statistics yet when a benchmark starts.
enable_seqscan = off
enable_bitmapscan = off
synchronous_standby_names = 'ANY 1 (*)'
CONF
    for i in 0 1 2; do
        [ "$i" = 0 ] || pg_basebackup -h 127.0.0.1 -p "${ports[0]}" -U postgres --checkpoint fast \
            --write-recovery-conf --pgdata "$dir/node$i"
        launch "$i" "${as_user[@]}" postgres -D "$dir/node$i" -p "${ports[i]}"
        wait_for "$i" pg_isready -h 127.0.0.1 -p "${ports[i]}"
    done
    wait_for 0 has_two_standbys
    sql "CREATE TABLE kv (key bytea PRIMARY KEY, value bytea NOT NULL)"
    endpoints=("127.0.0.1:${ports[0]}")
    version=$(sql "SHOW server_version" | cut -d ' ' -f 1)
}

ZOOKEEPER_JAR=/usr/share/java/zookeeper.jar

check_zookeeper() { [ -f "$ZOOKEEPER_JAR" ] || missing ZooKeeper zookeeper; }

zookeeper_status() (exec 3<>"/dev/tcp/127.0.0.1/$1" && echo srvr >&3 && cat <&3)

# PORT PATTERN
zookeeper_is() { [[ $(zookeeper_status "$1") =~ Mode:\ ($2) ]]; }

# The leader is the first endpoint.
start_zookeeper() {
    local i j
    for i in 0 1 2; do
        mkdir -p "$dir/node$i"
        echo $((i + 1)) >"$dir/node$i/myid"
        {
            printf '%s\n' "dataDir=$dir/node$i" clientPortAddress=127.0.0.1 "clientPort=${ports[i]}" \
                tickTime=2000 initLimit=10 syncLimit=5 maxClientCnxns=0 admin.enableServer=false
            for j in 0 1 2; do echo "server.$((j + 1))=127.0.0.1:${ports[j + 3]}:${ports[j + 6]}"; done
        } >"$dir/node$i/zoo.cfg"
        launch "$i" java -cp "$ZOOKEEPER_JAR" org.apache.zookeeper.server.quorum.QuorumPeerMain "$dir/node$i/zoo.cfg"
    done
    for i in 0 1 2; do
        wait_for "$i" zookeeper_is "${ports[i]}" 'leader|follower'
        if zookeeper_is "${ports[i]}" leader; then
            endpoints=("127.0.0.1:${ports[i]}" "${endpoints[@]}")
        else
            endpoints+=("127.0.0.1:${ports[i]}")
        fi
    done
    version=$(zookeeper_status "${ports[0]}" | sed -n 's/^Zookeeper version: \([0-9.]*\).*/\1/p')
}

start() {
    local ports endpoints=() pids=() version
    mkdir -p "$dir"
    read -r -a ports <<<"$(free_ports)"
    "start_$system"
    jq -nc --arg version "$version" --arg endpoints "${endpoints[*]}" --arg pids "${pids[*]}" \
        '{endpoints: ($endpoints / " "), pids: ($pids / " " | map(tonumber)), version: $version}'
}

# Process ids are reused, so this checks that each still belongs to a node in the directory.
running() {
    local pid
    while read -r pid; do
        if grep -qsF "$dir/node" "/proc/$pid/cmdline"; then echo "$pid"; fi
    done <"$dir/pids"
}

stop() {
    local round signal=TERM
    [ -f "$dir/pids" ] || return 0
    # After TERM, PostgreSQL would wait for its clients.
    [ "$system" != postgres ] || signal=QUIT
    running | xargs -r kill "-$signal" 2>/dev/null || true
    for ((round = 0; round < 20; round++)); do
        [ -n "$(running)" ] || break
        sleep 0.1
    done
    running | xargs -r kill -KILL 2>/dev/null || true
    rm -f "$dir/pids"
}

system=${1:-}
[[ $system =~ ^(etcd|postgres|zookeeper)$ ]] || usage
[ $# -lt 3 ] || dir=$(realpath -m "$3")
case ${2:-}/$# in
check/2) "check_$system" ;;
start/3)
    "check_$system"
    start
    ;;
stop/3) stop ;;
*) usage ;;
esac
