# The shell session of one document. documents.py calls `at`, and then `run`, `fails` or `keeps_running`
# for each command, or `printed` or `will_print` for a response. If the session fails, it reports the
# files `command` and `output` in $LOGS.
set -uo pipefail
LOGS=$PWD
STARTED=()
ON_MACHINE=
mkdir work && cd work || exit
trap stop_all EXIT

# 10.0.0.1 is the first machine of the examples.
ip link set lo up && ip address add 10.0.0.1/32 dev lo && ip route add default dev lo src 10.0.0.1 || exit

# LINE COMMAND LOG: gives the next command a log of its own.
at() {
    exec >"$LOGS/$3" 2>&1
    ln -sf "$3" "$LOGS/output"
    printf '%s' "$1 $2" >"$LOGS/command"
}
fail() { echo "$1" && exit 1; }

run() { eval "$1" || fail "(exit code $?)"; }

# COMMAND PATTERN
fails() {
    ! eval "$1" || fail "(expected a failure)"
    grep -qE "$2" "$LOGS/output" || fail "(expected $2)"
}

# COMMAND PATTERN: starts the command, and waits until it prints the pattern.
keeps_running() {
    eval "exec $ON_MACHINE env $1" </dev/null &
    STARTED+=($!)
    until grep -qE "$2" "$LOGS/output"; do
        kill -0 $! || fail "(expected it to keep running)"
        sleep 0.1
    done
}

# LOG…: prints what the reader would see. Only this test's settings make curl report an HTTP error.
output_of() { (cd "$LOGS" && sed '/^curl: (22) /d' "$@"); }
matches() { output_of "${@:2}" | LC_ALL=C grep -zP "$1" >/dev/null; }
mismatch() { echo "(the page shows the above, but the output is this)" && output_of "$@"; }

# PATTERN LOG…: checks the output of commands that have ended.
printed() { matches "$@" || fail "$(mismatch "${@:2}")"; }

# PATTERN LOG…: waits for the output of commands that keep running. The document's time limit ends the wait.
will_print() {
    until matches "$@"; do
        mismatch "${@:2}" >"$LOGS/next" && mv "$LOGS/next" "$(readlink -f "$LOGS/output")"
        sleep 0.2
    done
}

# The helpers below are also for `setup` markers.

stop_all() {
    ((${#STARTED[@]} == 0)) || { kill -9 "${STARTED[@]}" && wait; } 2>/dev/null
    STARTED=()
}

# COMMAND: repeats it until it succeeds. The document's time limit ends the wait.
wait_for() { until eval "$1" >"$LOGS/output" 2>&1; do sleep 0.2; done; }

# PAGE: runs the page's `>>>` examples with doctest, which would take a closing fence for output.
python_examples() {
    sed 's/^```.*//' "$REPOSITORY/$1" >page.txt &&
        PYTHONPATH=$REPOSITORY/http_api/python python3 -B -m doctest -o ELLIPSIS page.txt
}

# N: kills a node of `make run ARGS=--processes`, with the command that the demo has printed.
kill_node() {
    local command
    command=$(grep -hoP "kill -9 \d+(?= +\(node $1\))" "$LOGS"/*.log) && $command
}

# N: goes on in the directory of machine N. The commands that keep running get its network, 10.0.0.N.
machine() {
    ON_MACHINE=
    cd "$LOGS/work" || return
    (($1 > 1)) || return 0
    [ -d "machine-$1" ] || add_machine "$1" || return
    cd "machine-$1" && ON_MACHINE="nsenter -n -t $(<namespace)"
}
add_machine() {
    if ! ip link show hub; then
        ip link add name hub up type bridge && ip route add 10.0.0.0/24 dev hub src 10.0.0.1 || return
    fi
    # The namespace lasts as long as this shell.
    unshare -n tail --pid $$ -f /dev/null &
    disown
    mkdir "machine-$1" && echo $! >"machine-$1/namespace"
    wait_for "[ ! /proc/$!/ns/net -ef /proc/$$/ns/net ]"
    ip link add name "machine$1" master hub up type veth peer name eth0 netns $! &&
        nsenter -n -t $! sh -c "ip address add 10.0.0.$1/24 dev eth0 && ip link set eth0 up && ip link set lo up"
}

# `make run` replaces all nodes with a fresh demo, without the build.
make() {
    [ "${1:-}" = run ] || fail "make cannot run inside make test: mark the command as 'not run'"
    local ARGS=
    (($# == 1)) || local "${@:2}"
    stop_all
    # The nodes of a killed demo outlive it for a moment, and the next would avoid their ports.
    while ss -Hltn 'sport >= 20000 and sport < 21000' | grep -q .; do sleep 0.1; done
    TMPDIR=$LOGS/work keeps_running "troupe demo $ARGS" 'curl '
}
