#!/usr/bin/env bash
# title: A good client is still served during floods and slow, huge or endless requests
# nodes: 3
# regions: 1
# options: --tls
# timeout: 3m
#
# Set FLOOD_SECONDS=30 P99_FACTOR=2 on a quiet machine to check the goal. With SEPARATE_CORES=1, the
# attackers get one core and everything else gets the others, as if the attack came from another machine.
source "$(dirname "$0")/lib.sh"
HELPER="$(dirname "$0")/floods.py"
seconds=${FLOOD_SECONDS:-4}

step "create a good user, and two greedy ones with limits"
"$TROUPE_BIN" auth role set app --write raw:
"$TROUPE_BIN" auth user set good --role app
for user in greedy uploader; do
    "$TROUPE_BIN" auth user set "$user" --role app --requests-per-second 100 --bytes-per-second 1MiB --connections 32
done
TOKENS=$(for user in good greedy uploader; do "$TROUPE_BIN" auth token create "$user"; done)
export TOKENS
put /v1/raw/keys/hello world

# The attackers' own work must not be what slows the nodes down.
launcher=(chrt --idle 0)
if [ -n "${SEPARATE_CORES:-}" ]; then
    read -r theirs ours < <(python3 -c 'import os; print(*os.sched_getaffinity(0))')
    launcher=(taskset -c "$theirs")
    for pid in $$ $(control '.nodes[].pid'); do taskset -a -p -c "${ours// /,}" "$pid" >/dev/null; done
fi

step "read at a steady pace"
normal=$(python3 "$HELPER" read "$BASE" "$seconds")

step "do the same while the attacks run against that node"
read -ra attacks <<<"${ATTACKS:-requests guesses handshakes node-handshakes slow huge endless}"
attackers=()
for attack in "${attacks[@]}"; do
    "${launcher[@]}" python3 "$HELPER" attack "$attack" "$BASE" "$(control '.nodes[0].grpc')" &
    attackers+=($!)
done
for attack in "${attacks[@]}"; do wait_until 60 "the node resists '$attack'" test -e "$attack.resisted"; done
attacked=$(python3 "$HELPER" read "$BASE" "$seconds")
touch stop
for attacker in "${attackers[@]}"; do wait "$attacker" || fail "an attacker was served too often"; done

step "p99 of a read: $normal ms normally, $attacked ms under attack"
# The goal is a factor of 2. On a shared machine, p99 varies more than that without any attack.
awk "BEGIN { exit !($attacked < ${P99_FACTOR:-10} * $normal) }" || fail "p99 has grown too much"
wait_ready 30 1 2 3
