#!/usr/bin/env bash
# title: A demo that is stopped or killed while it starts leaves no node behind
# nodes: 1
# regions: 1
# timeout: 180s
# parallel: yes
source "$(dirname "$0")/lib.sh"

for signal in TERM KILL; do
    step "send SIG$signal to a demo that is still waiting for a second Store"
    folder=$TROUPE_SCRATCH/$signal
    mkdir "$folder"
    TMPDIR=$folder "$TROUPE_BIN" demo --processes --nodes 1 --set cluster.bootstrap-stores=2 \
        --set cluster.tikv-listeners= --http-port "$(free_port)" --grpc-port "$(free_port)" \
        --control-file "$folder.json" >"$folder.log" &
    demo=$!
    wait_until 60 "the node runs" test -e "$folder.json"
    kill "-$signal" "$demo"
    wait_until 30 "the node is gone" is_gone "$(jq '.nodes[0].pid' "$folder.json")"
    [ ! -s "$folder.log" ] || fail "the demo had finished starting"
    if [ "$signal" = TERM ]; then
        wait "$demo" || fail "the demo did not exit cleanly"
        rmdir "$folder" || fail "the demo left its data behind"
    fi
done
step "done"
