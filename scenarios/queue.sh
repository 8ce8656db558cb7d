#!/usr/bin/env bash
# title: Eight workers take jobs from a queue and are killed at random; each job is done exactly once
# nodes: 3
# regions: 4
# timeout: 2m
source "$(dirname "$0")/lib.sh"
QUEUE="$(dirname "$0")/workers.py"

# WORD: counts the lines that start with WORD in all worker journals.
count() { cat "$TROUPE_SCRATCH"/worker-* 2>/dev/null | grep -c "^$1" || true; }
has_done() { (($(count done) >= $1)); }
start_worker() {
    python3 "$QUEUE" work "$TROUPE_SCRATCH" "${NODE_URLS[@]}" &
    workers[$1]=$!
}

step "enqueue 300 jobs and start eight workers"
python3 "$QUEUE" fill "$TROUPE_SCRATCH" "${NODE_URLS[0]}"
workers=()
for number in {0..7}; do start_worker "$number"; done

step "kill a busy worker and replace it, ten times"
for round in {1..10}; do
    wait_until 30 "$((round * 20)) jobs are done" has_done $((round * 20))
    number=$((RANDOM % 8))
    kill -9 "${workers[number]}" 2>/dev/null || true
    wait "${workers[number]}" 2>/dev/null || true
    start_worker "$number"
done

step "the workers drain the queue; the jobs of killed workers become available again after 2 s"
for worker in "${workers[@]}"; do wait "$worker" || fail "a worker got an unexpected response"; done
python3 "$QUEUE" check "$TROUPE_SCRATCH" "${NODE_URLS[@]}" || fail "a job was not done exactly once"
step "300 jobs done once each; races lost: $(count race)"
