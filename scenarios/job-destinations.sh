#!/usr/bin/env bash
# title: Feeds reach servers that refuse large requests, and backups a disk without hard links
# nodes: 1
# regions: 1
# timeout: 240s
# parallel: yes
source "$(dirname "$0")/lib.sh"
port=$(free_port)
echo 100000 >"$TROUPE_SCRATCH/limit"
python3 "$(dirname "$0")/small_webhook.py" "$port" "$TROUPE_SCRATCH" &
webhook=$!

# PREFIX: writes 300 KB in ten transactions.
fill() {
    for i in {0..9}; do
        post /v1/kv/put "$(jq -nc --arg key "$1$i" '{items: [range(3) | {key: "\($key)\(.)", value: ("x" * 10000)}]}')"
        expect_status 200
    done
}
has_received() { [ "$(jq -s '[.[].key | values] | unique | length' "$TROUPE_SCRATCH/$1")" = "$2" ]; }
are_equal() { [ "$(BASE=$(url 1) exported kv)" = "$(BASE=$(url 2) exported kv)" ]; }

step "start a standby whose file system has no hard links"
cc -shared -fPIC -o "$TROUPE_SCRATCH/no_links.so" -x c - <<'C'
#include <errno.h>
int linkat(int a, const char *from, int b, const char *to, int flags) { errno = EPERM; return -1; }
C
LD_PRELOAD=$TROUPE_SCRATCH/no_links.so start_node --grpc "127.0.0.1:$(free_port)"
wait_ready 60 2
url 2 >"$TROUPE_SCRATCH/standby"

step "rows and changes arrive in smaller batches"
fill a
troupe feed --name polite --to "http://127.0.0.1:$port/polite" --initial --detach
troupe feed --name rude --to "http://127.0.0.1:$port/rude" --initial --detach
troupe feed --name standby --to-cluster "http://127.0.0.1:$port" --initial --detach
fill b
for feed in polite rude; do wait_until 60 "the $feed webhook has every key" has_received "$feed" 60; done
wait_until 60 "the standby has every key" are_equal

step "a row that is too large by itself fails the feed, which resumes once the limit is raised"
printf '%200000s' x | troupe kv put large -
for feed in polite standby; do
    wait_until 60 "the feed fails" job_is "$feed" '.state == "failed" and (.error | contains("cannot be divided"))'
done
echo 1000000 >"$TROUPE_SCRATCH/limit"
for feed in polite standby; do troupe job resume "$feed"; done
for feed in polite rude; do wait_until 60 "the $feed webhook has the row" has_received "$feed" 61; done
wait_until 60 "the standby has the row" are_equal
kill "$webhook"

step "the standby makes a backup, and restores it"
use_node 2
troupe backup create full --name full --detach
wait_until 60 "the backup is done" job_is full '.state == "done"'
[ -d "$TROUPE_SCRATCH/node-2/files/full/.staging" ] || fail "the node could make hard links"
troupe kv delete-range --all --confirm troupe --yes
troupe restore full
are_equal || fail "the restored keys differ"
step "done"
