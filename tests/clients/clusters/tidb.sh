#!/usr/bin/env bash
# title: Real clients do what TiDB does, and get the answers that TiKV gives
# nodes: 3
# regions: 1
# options: --fixed-regions
# timeout: 30m
source "$(dirname "$0")/lib.sh"

run_go() {
    export TROUPE_SIGNATURES=$here/../../coprocessor/tidb/data/signatures.txt
    "$CLIENT_BUILD/compare.test" -test.v -test.timeout 20m -test.run "${ONLY:-.}"
    "$CLIENT_BUILD/go.test" -test.v -test.timeout 10m -test.run "${ONLY:-^TestTiDB}"
    "$CLIENT_BUILD/gcstates.test" -test.v -test.run "${ONLY:-.}"
}

run_java() { junit "${ONLY:-TableTest}"; }

run_suite v1-txn
