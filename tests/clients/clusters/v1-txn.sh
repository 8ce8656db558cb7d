#!/usr/bin/env bash
# title: An unmodified TiKV client works with API v1-txn
# nodes: 3
# regions: 1
# options: --fixed-regions
# timeout: 10m
source "$(dirname "$0")/lib.sh"
run_suite v1-txn
