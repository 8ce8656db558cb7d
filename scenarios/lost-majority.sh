#!/usr/bin/env bash
# title: One survivor of three is recovered, then two of three; lost nodes are fenced, and new ones take their addresses
# nodes: 3
# regions: 2
# options: --tls --fixed-regions --log-level info
# timeout: 4m
# parallel: yes
# shellcheck source=scenarios/lib.sh
source "$(dirname "$0")/lib.sh"

data_of() { control ".nodes[$1 - 1].data"; }
contents() { find "$1" -type f -exec cksum {} + | sort; }
has_voters() {
    ctl regions
    expect ".items | length == 5 and all(.peers | length == $1 and all(.role == \"voter\"))"
}
is_fenced() { is_gone "$(node_pid "$1")" && grep -q a-majority-is-lost "$TROUPE_SCRATCH/node-$1.log"; }
has_all_rows() { [ "$(checksum), $(exported kv)" = "$rows" ] || fail "rows are missing"; }
# NODE: starts a new node at the addresses of a lost one.
replace() {
    local data=$TROUPE_SCRATCH/new-$1 grpc
    grpc=$(control ".nodes[$1 - 1].grpc")
    troupe join-token
    printf '%s\n' "$TROUPE_BIN" start --fast-clock --data "$data" --http "${NODE_URLS[$1 - 1]#https://}" \
        --grpc "$grpc" --join "${BASE#https://}" --token "$(jq -r .token <<<"$BODY")" | jq -R . >arguments
    jq --arg data "$data" --slurpfile command arguments ".nodes[$1 - 1] += {\$data, \$command}" "$TROUPE_CONTROL" >control
    mv control "$TROUPE_CONTROL"
    restart_node "$1"
}

step "a survivor warns, and its advice is to bring the others back"
log=$(dirname "$(data_of 1)")/log.txt
kill_node 2
kill_node 3
wait_until 60 "node 1 warns" grep -q "WARN.*Placement Driver does not respond" "$log"
get /v1/problems
expect '.items[0] | (.why | contains("Raw reads and writes fail")) and (.next_step | test("^Bring back nodes 2 and 3.*troupe recover"))'
restart_node 2
restart_node 3
wait_ready 60 1 2 3
wait_until 60 "node 1 logs the end" grep -q "Placement Driver responds" "$log"

step "write rows that only nodes 1 and 2 receive"
troupe auth user set ann --role admin
token=$("$TROUPE_BIN" auth token create ann --ttl 1h)
troupe index create by-age --prefix user/ --field json.age
kill_node 3
wait_until 60 "all Regions have leaders" eval 'checksum && exported kv'
import_rows 200 100
troupe kv put user/ann '{"age": 31}'
rows="$(checksum), $(exported kv)"

step "recovery refuses a running survivor, and a lost node that still runs"
fails_with "in use" recover --data "$(data_of 1)" --yes
kill_node 1
before=$(contents "$(data_of 1)")
fails_with "accepts connections" recover --data "$(data_of 1)" --yes
kill_node 2

step "it shows the plan and asks, without changing the directory"
"$TROUPE_BIN" recover --data "$(data_of 1)" --dry-run
fails_with "Add --yes" recover --data "$(data_of 1)" </dev/null
[ "$(contents "$(data_of 1)")" = "$before" ] || fail "the directory has changed"

step "recover node 1; a second run does nothing"
troupe recover --data "$(data_of 1)" --yes
expect '.lost_stores == [2, 3] and (.ranges | length == 5 and all(.may_lose == "latest writes"))'
expect '.warnings | any(startswith("Backups and feeds"))'
troupe recover --data "$(data_of 1)" --yes
grep -q "nothing to recover" "$TROUPE_SCRATCH/stderr"
restart_node 1
wait_ready 60 1
has_all_rows
TROUPE_TOKEN=$token troupe auth whoami

step "the lost nodes return together, and stop"
restart_node 2
restart_node 3
for node in 2 3; do wait_until 60 "node $node is fenced" is_fenced "$node"; done
tail -n 1 "$TROUPE_SCRATCH/node-2.log"

step "new nodes join at their addresses"
replace 2
replace 3
wait_until 90 "every Region has three voters" has_voters 3
has_index() { troupe index list && expect '.items | map(.state) == ["ready"]'; }
wait_until 90 "the index is built again" has_index

step "lose node 1, and recover the others as if on two machines"
# Votes that are pledged to a surviving leader of PD are not freed by the loss of a Store.
survivor_leads_pd() {
    ctl stores
    ctl region transfer-leader 1 --store "$(jq '[.items[].id] | max' <<<"$BODY")"
    get /v1/cluster && expect '.pd_leader.node > 3'
}
wait_until 60 "a survivor leads PD" survivor_leads_pd
for node in 1 2 3; do kill_node "$node"; done
for node in 2 3; do troupe recover collect --data "$(data_of "$node")" --out "report-$node.json"; done
troupe recover plan report-2.json report-3.json --out plan.json
expect '.lost_stores == [1] and all(.surviving_stores[]; . > 3)'
fails_with "is not a plan" recover apply report-2.json --data "$(data_of 2)" --yes
fails_with "does not list" recover apply plan.json --data "$(data_of 1)" --yes
for node in 2 3; do
    troupe recover apply plan.json --data "$(data_of "$node")" --yes
    restart_node "$node"
done
wait_ready 60 2 3
use_node 2
has_all_rows
troupe kv put after recovery
