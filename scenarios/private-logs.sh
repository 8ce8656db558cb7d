#!/usr/bin/env bash
# title: Keys in paths, a webhook's replies and a collector's URL stay out of the logs
# nodes: 1
# regions: 1
# timeout: 2m
# parallel: yes
source "$(dirname "$0")/lib.sh"
port=$(free_port) grpc=127.0.0.1:$(free_port)
python3 "$(dirname "$0")/echoing_server.py" "$port" &
server=$!
OTEL_EXPORTER_OTLP_TRACES_ENDPOINT="http://127.0.0.1:$port/?key=canary" start_node --grpc "$grpc"
wait_ready 60 2
use_node 2
log=$TROUPE_SCRATCH/node-2.log audit=$TROUPE_SCRATCH/node-2/audit

step "the gRPC port refuses paths with keys, and records that"
for path in pd/api/v1/{region/key/canary,'regions/key?key=canary',config/rules/key/canary} v1/kv/keys/canary canary; do
    BASE=http://$grpc get "/$path" -H 'Authorization: Bearer troupe_unknown'
    expect_status 401
done
has_refusals() { get '/v1/audit?kind=refusal' && expect '.items | length == 5'; }
wait_until 10 "the refusals are listed" has_refusals

step "a collector refuses a trace, and a webhook two rows, together and then alone"
post /v1/feeds "{\"name\":\"echo\",\"to\":\"http://127.0.0.1:$port/\",\"range\":{\"prefix\":\"canary\"}}"
expect_status 202
post /v1/kv/put '{"items":[{"key":"canary/1","value":"canary"},{"key":"canary/2","value":"canary"}]}' -H 'Kv-Trace: 1'
wait_until 60 "the collector's refusal is logged" grep -q 'cannot export traces' "$log"
wait_until 60 "the feed's failure is logged" grep -q 'the job has failed' "$log"
grep -q 'will send smaller batches' "$log" || fail "the feed has not divided its batch"
job_is echo '.error | contains("canary")'
kill "$server"

step "none of that has left a key in the logs"
! grep -r canary "$log" "$audit" || fail "user data has leaked"
step "done"
