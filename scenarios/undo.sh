#!/usr/bin/env bash
# title: Data destroyed by mistake is found in the history, and brought back by flashback and by restore
# nodes: 3
# regions: 2
# timeout: 120s
# parallel: yes
source "$(dirname "$0")/lib.sh"

step "store users, start a continuous backup, and keep writing"
post /v1/kv/put "$(jq -nc '{items: [range(300) | {key: "user/\(.)", value: "name \(.)"}]}')"
expect_status 200
troupe backup create always --name always --continuous --interval 200ms
troupe kv put user/7 renamed
troupe kv del user/8
good=$(exported kv prefix=user/)

step "the mistake: delete user/1*, then overwrite one user and add another"
troupe kv delete-range --prefix user/1 --yes
troupe kv put user/2 oops
troupe kv put user/x stray
troupe kv put order/1 unrelated
now=$(jq -r .version <<<"$BODY")

step "find it in the history"
troupe kv watch user/100 --from -30s --until "$now" --types delete --old
BODY=$(grep '"delete"' <<<"$BODY")
expect_json .old "name 100"
before=$(($(jq -r .ts <<<"$BODY") - 1))
troupe kv diff --prefix user/ --from "$before"
BODY=$(jq -s 'group_by(.type) | map({(.[0].type): length}) | add' <<<"$BODY")
expect '. == {added: 1, changed: 1, removed: 111}'

step "a flashback undoes it, and leaves other keys alone"
troupe flashback --prefix user/ --to "$before" --yes
expect '.state == "done" and .rows == 113'
[ "$(exported kv prefix=user/)" = "$good" ] || fail "the flashback did not bring the users back"
get /v1/kv/keys/order%2F1
expect_json .value unrelated

step "a flashback deletes large values a few at a time"
for n in 1 2 3; do head -c 4500000 /dev/zero | troupe kv put "large/$n" -; done
troupe flashback --prefix large/ --to "$before" --yes
expect '.rows == 3 and .batches >= 3'

step "the same mistake again, noticed after the old versions are gone"
troupe kv delete-range --prefix user/1 --yes
get /v1/gc
expect '.barriers[0] | (.service | startswith("job.always.")) and .expires_at_ms > 0'
troupe job finish always
has_no_barrier() { get /v1/gc && expect '.barriers == []'; }
wait_until 10 "the backup's barrier is removed" has_no_barrier
post /v1/gc '{"safe_point":"-1ms"}'
fails_with SNAPSHOT_GONE flashback --prefix user/ --to "$before" --yes

step "a point-in-time restore brings the users back: under another prefix, and then in place"
troupe restore always --at "$before" --prefix user/ --new-prefix recovered/
get '/v1/kv/scan?prefix=recovered/&limit=1000'
expect '(.items | length) == 299 and (.items | from_entries | .["recovered/7"] == "renamed")'
fails_with "not empty" restore always --at "$before" --prefix user/
troupe kv delete-range --prefix user/ --yes
troupe restore always --at "$before" --prefix user/
[ "$(exported kv prefix=user/)" = "$good" ] || fail "the restore did not bring the users back"

step "this cluster keeps no history of raw keys"
fails_with cluster.raw-history kv watch --space raw
step "done"
