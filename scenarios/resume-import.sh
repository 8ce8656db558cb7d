#!/usr/bin/env bash
# title: An unsorted import leaves no files after a crash, and resumes where it stopped
# nodes: 1
# regions: 1
# timeout: 120s
# options: --set limits.in-flight-bytes=64MiB
# parallel: yes
source "$(dirname "$0")/lib.sh"

# Each half is more than the node sorts in memory.
awk 'BEGIN { print "id,note"; for (i = 0; i < 6000; i++) printf "k%04d,n%02000d\n", i * 3571 % 6000, i }' >rows.csv
# The files that the node has open in its directory, and that have no name.
unnamed() { find "/proc/$(node_pid 1)/fd" -lname "$(control '.nodes[0].data')/#*" 2>/dev/null; }
is_sorting() { [ -n "$(unnamed)" ]; }
is_clean() { ! is_sorting; }
has_token() { grep -q -- --resume log; }

step "rows are sorted on the disk, and written when the client falls silent"
mkfifo pipe
"$TROUPE_BIN" --url "$BASE" kv import - --key id --prefix row/ <pipe 2>log &
client=$!
exec 3>pipe
head -n 3001 rows.csv >&3
wait_until 30 "the node sorts in a file" is_sorting
wait_until 30 "the client shows a token" has_token
wait_until 30 "the file is freed" is_clean

step "the node crashes while it sorts the second half"
tail -n +3002 rows.csv >&3
wait_until 30 "the node sorts again" is_sorting
kill_node 1
exec 3>&-
wait "$client" && fail "the import has succeeded: $(cat log)"
token=$(sed -n 's/^to continue, run the same command with --resume //p' log)
[ -n "$token" ] || fail "expected a token: $(cat log)"
restart_node 1
wait_ready 60 1

step "the token fits no other file"
sed '2s/,n/,m/' rows.csv >other.csv
fails_with 'use the same file' --url "$BASE" kv import other.csv --key id --prefix row/ --resume "$token"

step "the import resumes, and writes no row twice"
gzip rows.csv
troupe kv import rows.csv.gz --key id --prefix row/ --dry-run
expected=$(jq -r .checksum <<<"$BODY")
troupe kv import rows.csv.gz --key id --prefix row/ --resume "$token"
expect ".rows == 6000 and .checksum == \"$expected\""
BODY=$("$TROUPE_BIN" --url "$BASE" kv export --prefix row/ | tail -n 1)
expect ".rows == 6000 and .checksum == \"$expected\""
get /v1/kv/history/row/k0000
expect '.versions | length == 1'
wait_until 30 "no file is left" is_clean
step "done"
