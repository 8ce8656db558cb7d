#!/usr/bin/env bash
# title: An encrypted backup survives kill -9, and restores both spaces into a cluster of another size
# nodes: 3
# regions: 4
# options: --set cluster.raw-history=true
# timeout: 180s
# parallel: yes
source "$(dirname "$0")/lib.sh"
KEY=(--key-file "$TROUPE_SCRATCH/key")
openssl rand -hex 32 >"$TROUPE_SCRATCH/key"
everything() { echo "$(exported raw); $(exported kv); $(exported kv keyspace=7)"; }

step "fill both spaces"
import_rows 3000 1000
post /v1/kv/put "$(jq -nc '{items: [range(500) | {key: "k\(.)", value: "confidential \(.)"}]}')"
head -c 1000000 /dev/urandom | troupe kv put large -
troupe kv put --keyspace 7 other keyspace
troupe kv put --ttl 1h brief life
at_start=$(everything)

step "start a slow backup, change the data, and kill the backup's node"
troupe backup create full --name full "${KEY[@]}" --continuous --interval 200ms --rate 600KiB --detach
started=$(jq -r .created.ts <<<"$BODY")
troupe kv delete-range --space raw --hex --start e0 --end f0 --yes
troupe kv put --space raw --hex f1 00
troupe kv del k1
wait_until 20 "the backup has saved its progress" job_is full '.rows > 0'
kill_node 1
use_node 2
wait_until 20 "another node shows the job" job_is full '.state == "running"'
troupe kv put k2 "while the node was down"
post /v1/gc '{"safe_point":"-1ms"}'
expect_json .txn_safe_point "$started"
ctl gc barrier set for-flashback --at "$started"
restart_node 1
troupe job finish full
at_end=$(everything)

step "start a cluster of one node, which can read the backup's folder"
folder=$(dirname "$TROUPE_CONTROL")/cluster/node-1/data/files
! grep -rq confidential "$folder" || fail "the backup is not encrypted"
start_node --grpc "127.0.0.1:$(free_port)" --set "jobs.directory=$folder"
wait_ready 60 4
use_node 4
export TROUPE_URL=$BASE

step "a missing or wrong key, a missing file and a time outside the backup are refused"
fails_with "provide its key" restore full
fails_with "cannot be decrypted" restore full --key-file <(openssl rand -hex 32)
fails_with "can restore timestamps from $started" restore full "${KEY[@]}" --at $((started - 1))
file=$folder/full/0-part-0/0000000002.backup
mv "$file" "$TROUPE_SCRATCH/intact"
fails_with "0000000002.backup is missing" backup inspect full "${KEY[@]}"

step "a damaged file stops the restore, which resumes once the file is repaired"
head -c 1000 "$TROUPE_SCRATCH/intact" >"$file"
fails_with "checksum does not match" restore full "${KEY[@]}" --name first --at "$started"
mv "$TROUPE_SCRATCH/intact" "$file"
fails_with "job first has not finished writing" flashback --prefix k --to -1ms --yes
troupe job resume first
troupe job wait first
[ "$(everything)" = "$at_start" ] || fail "expected $at_start, got $(everything)"
get '/v1/kv/scan?prefix=brief' -H 'Accept: application/x-ndjson'
[[ $BODY == *expires_at_ms* ]] || fail "the time to live was lost"

step "restore the latest state, by its time of day"
troupe backup inspect full "${KEY[@]}"
latest=$(jq -r .latest.time <<<"$BODY")
for keys in --space=raw --space=kv --keyspace=7; do troupe kv delete-range "$keys" --all --confirm troupe --yes; done
troupe restore full "${KEY[@]}" --at "$latest"
expect '.bytes == .total_bytes'
[ "$(everything)" = "$at_end" ] || fail "expected $at_end, got $(everything)"

step "a backup that has lost a file does not finish, and restores only the time before that file"
troupe backup create holed --name holed --prefix k --continuous --interval 100ms
created=$(jq -r .created.ts <<<"$BODY")
wait_until 20 "the backup has four batches" job_is holed '.batches >= 4'
rm "$folder/holed/0000000003.backup"
fails_with "0000000003.backup is missing; without it, the backup ends at" job finish holed
fails_with "0000000003.backup is missing" restore holed --prefix k --new-prefix late/ --name late
job_is late '.rows == 0'
troupe restore holed --prefix k --new-prefix early/ --at "$created"
expect '.rows == 499'

step "a restore creates no empty key"
troupe kv del --keyspace 7 other
fails_with "the new prefix must not be empty" restore full "${KEY[@]}" --keyspace 7 --prefix other --new-prefix '' --name empty
troupe job delete empty --yes

step "a command shows no secret"
troupe --show-curl restore full "${KEY[@]}"
[[ $BODY == *'"key":"KEY"'* ]] || fail "the key was printed"

step "in the first cluster, a flashback undoes the raw changes"
use_node 3
troupe flashback --space raw --to "$started" --yes
[[ $at_start == "$(exported raw);"* ]] || fail "the raw keys differ"
step "done"
