#!/usr/bin/env bash
# title: A TiKV client's certificate restricts it to its user's prefixes
# nodes: 3
# regions: 1
# options: --tls
# timeout: 3m
source "$(dirname "$0")/lib.sh"
"$TROUPE_BIN" auth role set shop --write kv:shop/ --read raw:prices/
"$TROUPE_BIN" auth user set ann --role shop
"$TROUPE_BIN" cert client ann --out ann
run_suite tls
