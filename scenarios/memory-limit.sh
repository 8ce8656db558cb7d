#!/usr/bin/env bash
# title: A node whose cache is set larger than node.memory shrinks the cache instead of outgrowing the limit
# nodes: 1
# regions: 1
# timeout: 3m
# parallel: yes
source "$(dirname "$0")/lib.sh"
LIMIT_MIB=256
VALUES=1280

# NAME: prints a metric in MiB.
mebibytes() { curl -sS "$BASE/metrics" | awk -v name="$1" '!/^#/ && index($1, name) { print int($2 / 2^20) }'; }

step "start a second cluster of one node, with $LIMIT_MIB MiB of memory and a cache of 1 GiB"
start_node --grpc "127.0.0.1:$(free_port)" --set "node.memory=${LIMIT_MIB}MiB" --set storage.block-cache=1GiB
wait_ready 60 2
use_node 2

step "write and read $VALUES values of 256 KiB"
head -c 256K /dev/urandom >value
curl -sSf --retry 20 -T value "$BASE/v1/raw/keys/large/[1-$VALUES]" >/dev/null || fail "a write failed"
bytes=$(curl -sSf "$BASE/v1/raw/keys/large/[1-$VALUES]?raw" | wc -c)
((bytes == VALUES << 18)) || fail "read only $bytes bytes"

step "the cache holds some of them, and the node is within its limit"
is_within_limit() {
    cache=$(mebibytes block_cache_bytes) used=$(mebibytes troupe_memory_used_bytes)
    echo "$used MiB are in use, of which $cache MiB are cache"
    ((cache > 0 && cache < LIMIT_MIB * 3 / 4 && used > cache && used < LIMIT_MIB))
}
wait_until 30 "the cache has shrunk" is_within_limit
