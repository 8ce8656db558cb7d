#!/usr/bin/env bash
# title: Only the nodes that share a folder write a backup to it, and one takes over when the first dies
# nodes: 3
# regions: 4
# timeout: 400s
# parallel: yes
source "$(dirname "$0")/lib.sh"
shared=$TROUPE_SCRATCH/shared
copy=$(control '.nodes[2].data')/files
mkdir "$shared" "$copy"
for index in 0 1; do ln -s "$shared" "$(control ".nodes[$index].data")/files"; done
everything() { echo "$(exported raw); $(exported kv)"; }
import_rows 400 1000
troupe kv import "$TROUPE_SCRATCH/rows.ndjson"

step "nodes 1 and 2 share the folder, and node 3 has a copy of it"
troupe backup create all --name all --continuous --interval 1s --rate 48KiB --detach
wait_until 60 "the backup has begun" test -e "$shared/all/0000000000.backup"
mkdir "$copy/all"
cp "$shared/all/0000000000.backup" "$copy/all"
wait_until 60 "node 2 takes part" job_is all ".nodes | index($(node_id 2))"
wait_until 60 "node 3 has offered to" test -d "$copy/all/0-nodes"

step "a pause stops all nodes"
troupe job pause all --timeout 60s
files=$(find "$shared")
sleep 2
[ "$(find "$shared")" = "$files" ] || fail "a node went on writing"
troupe job resume all

step "node 1 dies, and node 2 finishes the backup"
troupe kv put later change
expected=$(everything)
kill_node 1
use_node 2
export TROUPE_URL=$BASE
wait_until 90 "node 2 has taken over" job_is all ".node == $(node_id 2)"
troupe job finish all
expect ".rows == 801 and (.nodes | index($(node_id 3)) | not)"
troupe backup list
expect '[.items[] | .location, .contents.rows] == ["all", 801]'

step "a verification finds damage that an inspection does not"
file=all/0-part-1/0000000001.backup
cp "$shared/$file" "$TROUPE_SCRATCH/intact"
truncate -s 100 "$shared/$file"
troupe backup inspect all
fails_with "$file is damaged" backup verify all --name check
cp "$TROUPE_SCRATCH/intact" "$shared/$file"
troupe job resume check
troupe job wait check
expect '.rows == 801'

step "a verification does not read node 3's copy instead"
cp -r "$shared/all" "$copy"
troupe backup verify all --rate 64KiB
expect ".rows == 801 and .nodes == [$(node_id 2)]"

step "a restore succeeds although node 3 has a damaged copy"
truncate -s 100 "$copy"/all/0-part-*/0000000001.backup
ctl cluster
name=$(jq -r .name <<<"$BODY")
for space in raw kv; do troupe kv delete-range --space "$space" --all --confirm "$name" --yes; done
troupe restore all --rate 128KiB
[ "$(everything)" = "$expected" ] || fail "expected $expected, got $(everything)"
step "done"
