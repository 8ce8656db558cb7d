#!/usr/bin/env bash
# title: Outside the checkout, the program lists and runs its examples, and starts a scenario of the user's own
# nodes: 1
# regions: 1
# timeout: 5m
source "$(dirname "$0")/lib.sh"
names() { "$TROUPE_BIN" scenario list | awk 'NR > 1 { printf " %s ", $1 }'; }

step "list and run an example"
[[ $(names) == *" hello "*" leader-kill "* ]] || fail "the examples are missing: $(names)"
"$TROUPE_BIN" scenario run hello >hello.log || fail "$(<hello.log)"

step "start a scenario, which passes as it is"
"$TROUPE_BIN" scenario new mine
[[ $(names) == *" hello "*" mine "* ]] || fail "expected both kinds: $(names)"
"$TROUPE_BIN" scenario run all >all.log || fail "$(<all.log)"
grep -q '^1 passed' all.log || fail "the examples have run too"

step "it overwrites nothing"
fails_with "exists" scenario new mine
fails_with "cannot name a scenario" scenario new ../mine

step "a runner that is killed takes its cluster and its script with it"
# shellcheck disable=SC2016 # The other script expands these.
echo 'echo $$ "$(node_pid 1)" >"$PIDS"; while :; do sleep 1; done' >>scenarios/mine.sh
PIDS=$PWD/pids TMPDIR=$PWD "$TROUPE_BIN" scenario run mine >killed.log &
wait_until 120 "the script runs" test -s pids
kill -9 $!
read -r script node <pids
is_gone() { ! grep -qs '^State:.[^Z]' "/proc/$1/status"; }
wait_until 30 "the script has ended" is_gone "$script"
wait_until 30 "the node has ended" is_gone "$node"
