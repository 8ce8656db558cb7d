# The shell session of one document. documents.py calls `at`, and then `run`, `fails` or `keeps_running`
# for each command. If the session fails, it reports the files `command` and `output` in $LOGS.
set -uo pipefail
LOGS=$PWD
COMMANDS=0
STARTED=()
mkdir work && cd work || exit
trap stop_all EXIT

# 10.0.0.1 is the first machine of the examples.
ip link set lo up && ip address add 10.0.0.1/32 dev lo && ip route add default dev lo src 10.0.0.1 || exit

# LINE COMMAND: gives the next command a log of its own.
at() {
    printf '%s' "$1 $2" >"$LOGS/command"
    ln -sf "$((++COMMANDS))-line-$1.log" "$LOGS/output"
    exec >"$LOGS/output" 2>&1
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
    eval "exec env $1" </dev/null &
    STARTED+=($!)
    until grep -qE "$2" "$LOGS/output"; do
        kill -0 $! || fail "(expected it to keep running)"
        sleep 0.1
    done
}

# The helpers below are also for `setup` markers.

stop_all() {
    ((${#STARTED[@]} == 0)) || { kill -9 "${STARTED[@]}" && wait; } 2>/dev/null
    STARTED=()
}

# COMMAND: repeats it until it succeeds. The document's time limit ends the wait.
wait_for() { until eval "$1" >"$LOGS/output" 2>&1; do sleep 0.2; done; }

# `make run` replaces all nodes with a fresh demo, without the build.
make() {
    [ "${1:-}" = run ] || fail "make cannot run inside make test: mark the command as 'not run'"
    local ARGS=
    (($# == 1)) || local "${@:2}"
    stop_all
    TMPDIR=$LOGS/work keeps_running "troupe demo $ARGS" 'curl '
}
