#!/usr/bin/env bash
# title: A clone has the data of its original, but not its identity, nodes or jobs
# nodes: 1
# regions: 1
# timeout: 4m
# parallel: yes
#
# The runner's cluster is not used.
# shellcheck source=scenarios/strays/lib.sh
source "$(dirname "$0")/strays/lib.sh"
choose_addresses http 7
start_three
writes a original
troupe feed --name changes --to changes --initial --interval 300ms
wait_until 60 "the feed runs" grep -rq original data-1/files/changes
get /v1/cluster
original=$(jq -e .id <<<"$BODY")

step "copy the stopped cluster, and give the copies a new identity"
fails_with "stop it first" clone --name staging --data data-1
stop KILL 1 2 3
for n in 1 2 3; do
    cp -a "data-$n" "data-$((n + 3))"
    troupe clone --name staging --data "data-$((n + 3))"
done
troupe clone --name staging --data data-4
[[ $BODY == *already* ]] || fail "the directory was cloned twice"
fails_with "--name must be" clone --name "" --data data-4

step "the clone never calls the original's addresses, even for a node that has not started"
python3 -c 'import select, socket, sys
servers = [socket.create_server(("127.0.0.1", int(a.split(":")[1]))) for a in sys.argv[1:]]
select.select(servers, [], [])' "${GRPC[@]:1:3}" "${HTTP[@]:1:3}" &
listener=$!
seeds=${HTTP[4]},${HTTP[5]},${HTTP[6]}
for n in 5 6; do start "$n" --join "$seeds"; done
use_node 5
reads a original
writes a clone
get /v1/cluster
expect ".name == \"staging\" and .id != $original"

step "it does not continue the feed"
has_no_jobs() { get /v1/jobs && expect '.items == []'; }
start 4 --join "$seeds"
wait_until 60 "the feed is deleted" has_no_jobs
diff -r data-1/files data-4/files || fail "the clone wrote to the feed"
is_running "$listener" || fail "the clone called the original"
kill "$listener"

step "it takes new nodes, and keeps its own jobs across a restart"
start 7 --join "$seeds"
wait_ready 60 4 7
troupe feed --name own --to own --interval 300ms
stop TERM 5
start 5
writes b unseen
wait_until 60 "the clone's own feed runs" grep -rq unseen data-5/files/own
stop KILL 7

step "the original runs beside it"
for n in 1 2; do start "$n"; done
use_node 1
reads a original
job_is changes '.state == "running"'
use_node 5
reads a clone
