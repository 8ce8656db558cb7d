#!/usr/bin/env bash
# title: A disk becomes slow; its Store loses its leaders within seconds, and gets some back later
# nodes: 3
# regions: 8
# timeout: 4m
source "$(dirname "$0")/lib.sh"

LIBRARY=$TROUPE_SCRATCH/faulty_disk.so CONTROL=$TROUPE_SCRATCH/disk-control

# MILLISECONDS: adds this delay to every sync of node 4.
delay_syncs() {
    python3 -c 'import struct, sys; sys.stdout.buffer.write(struct.pack("III", 0, 0, int(sys.argv[1])))' "$1" 1<>"$CONTROL"
}
# EXPRESSION: checks the Regions that Store 4 leads.
leads() {
    ctl regions --limit 1000
    expect "[.items[] | select(.leader.store == 4)] | $1"
}

step "a node joins whose disk can be slowed down"
cc -shared -fPIC -O1 -o "$LIBRARY" "$(dirname "$0")/../tests/real/src/nemesis/faulty_disk.c" -ldl
head -c 64 /dev/zero >"$CONTROL"
LD_PRELOAD=$LIBRARY NEMESIS_CONTROL=$CONTROL NEMESIS_DATA=/node-4/ join_node
ctl config set schedule.cooldown=2s
wait_until 90 "Store 4 leads its share" leads 'length >= 3'
LOAD_PAUSE=0.02 start_load
wait_for_writes 200

step "each of its syncs now takes 150 ms"
delay_syncs 150
began=$(now_ms)
wait_until 30 "Store 4 leads nothing" leads 'length == 0'
step "its leaders have left after $(($(now_ms) - began)) ms"
get /v1/problems
expect 'any(.items[]; .store == 4 and (.kind == "slow_disk" or .kind == "sick_store"))'

step "the disk recovers"
delay_syncs 0
wait_until 90 "Store 4 has leaders again" leads 'length > 0'
stop_load

step "the disk hangs, and a move to it is cancelled by hand"
ctl config set schedule.balance=false
wait_until 30 "no operator is running" is_placed
ctl regions --limit 1000
read -r region from < <(jq -r 'first(.items[] | select(.range.space != "system" and all(.peers[]; .store != 4))) | "\(.id) \(.peers[0].store)"' <<<"$BODY")
delay_syncs 20000
ctl region move-peer "$region" --from "$from" --to 4
operator=$(jq .id <<<"$BODY")
ctl operators "$operator" --cancel
expect_json .state cancelled
