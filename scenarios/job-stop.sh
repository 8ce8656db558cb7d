#!/usr/bin/env bash
# title: A paused or deleted job writes nothing more, even if its node hangs and wakes later
# nodes: 3
# regions: 1
# timeout: 300s
# parallel: yes
source "$(dirname "$0")/lib.sh"
files=$(control '.nodes[0].data')/files

# EXPECTED COMMAND…: checks that the command's output stays the same for longer than a job takes to notice a pause.
stays_at() {
    local expected=$1
    shift
    sleep 2
    [ "$("$@")" = "$expected" ] || fail "the job went on writing: $expected became $("$@")"
}
has_rows() { [[ $(exported kv "prefix=$1") == [1-9]* ]]; }

step "make a backup of many small batches"
troupe backup create log --name log --prefix k/ --continuous --interval 100ms
for i in {1..30}; do
    put "/v1/kv/keys/k%2F$i" "$(printf '%1000s' "$i")"
    sleep 0.1
done

step "a paused backup adds no file, and a deleted one does not bring its folder back"
troupe job pause log --timeout 60s
stays_at "$(ls "$files/log")" ls "$files/log"
troupe job resume log
troupe job finish log
troupe backup create other --name other --continuous --interval 100ms
troupe job delete other --yes --timeout 60s
rm -r "$files/other"
stays_at log ls "$files"

step "a paused restore adds no key"
troupe restore log --name copy --prefix k/ --new-prefix copy/ --rate 2KiB --detach
wait_until 60 "the restore has begun" has_rows copy/
troupe job pause copy --timeout 60s
stays_at "$(exported kv prefix=copy/)" exported kv prefix=copy/

step "a restore's node hangs with its next batch ready, and the job is deleted"
troupe backup create rows --prefix k/ --rate 8KiB
troupe restore rows --name late --prefix k/ --new-prefix late/ --rate 2KiB --detach
use_node 2
wait_until 60 "the restore has begun" has_rows late/
kill -STOP "$(node_pid 1)"
is_deleted() { delete /v1/jobs/late && expect_status 404; }
wait_until 90 "the job is deleted" is_deleted
wait_until 60 "a user writes to the range" troupe kv put late/2 mine
expected=$(exported kv prefix=late/)

step "the node wakes, and leaves the range alone"
sleep 4 # until the next batch is due
kill -CONT "$(node_pid 1)"
wait_ready 60 1
stays_at "$expected" exported kv prefix=late/
step "done"
