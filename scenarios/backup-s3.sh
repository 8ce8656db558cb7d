#!/usr/bin/env bash
# title: All nodes back up to a real S3 server and restore from it, although the restore's node dies
# nodes: 3
# regions: 4
# timeout: 10m
# parallel: yes
source "$(dirname "$0")/lib.sh"
source "$(dirname "$0")/s3/lib.sh"
TO='s3://backups/daily/größe +1@100%41#?'
KEY=(--key-file "$TROUPE_SCRATCH/key")
openssl rand -hex 32 >"$TROUPE_SCRATCH/key"
everything() { echo "$(exported raw); $(exported kv)"; }

step "start the server, and give the nodes its keys; node 3 may only read"
start_s3
for node in 1 2 3; do kill_node "$node"; done
restart_node 1
restart_node 2
AWS_ACCESS_KEY_ID=reader restart_node 3
wait_ready 60 1 2 3
import_rows 400 1000
troupe kv import "$TROUPE_SCRATCH/rows.ndjson"
expected=$(everything)

step "the nodes that may write share the backup"
troupe backup create "$TO" "${KEY[@]}" --rate 64KiB
expect ".rows == 800 and .nodes == ([$(node_id 1), $(node_id 2)] | sort)"
fails_with "is not empty" backup create "$TO"

step "a refusal by the server ends a backup"
TROUPE_URL=$(url 3) fails_with "Access Denied" backup create s3://backups/refused

step "it is listed with and without its key"
troupe backup list s3://backups
expect ".items | length == 1 and .[0].location == \"$TO\" and .[0].encrypted and (.[0].error | contains(\"provide its key\"))"
troupe backup list s3://backups/daily "${KEY[@]}"
expect '.items[0].contents | .rows == 800 and .definitions'
troupe backup verify "$TO" "${KEY[@]}"
expect '.rows == 800'

step "the restore's node dies, and the others finish"
ctl cluster
name=$(jq -r .name <<<"$BODY")
for space in raw kv; do troupe kv delete-range --space "$space" --all --confirm "$name" --yes; done
troupe restore "$TO" "${KEY[@]}" --name back --rate 64KiB --detach
wait_until 60 "the restore has begun" job_is back '.rows > 0'
kill_node 1
use_node 2
wait_until 180 "the restore is done" job_is back ".state == \"done\" and .rows == 800 and .node != $(node_id 1)"
[ "$(everything)" = "$expected" ] || fail "expected $expected, got $(everything)"

step "a lost object is named"
s3 DELETE "backups/daily/$(jq -rn --arg name "${TO##*/}" '$name | @uri')/0-part-1/0000000001.backup"
TROUPE_URL=$BASE fails_with "0-part-1/0000000001.backup is missing" backup verify "$TO" "${KEY[@]}"
step "done"
