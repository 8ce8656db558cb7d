#!/usr/bin/env bash
# title: With TLS, strays stop although their certificates are valid
# nodes: 1
# regions: 1
# timeout: 4m
# parallel: yes
#
# The runner's cluster is not used.
# shellcheck source=scenarios/strays/lib.sh
source "$(dirname "$0")/strays/lib.sh"
choose_addresses https 4
troupe init --host 127.0.0.1 --data first --out admin
use_certs "$PWD/admin"
mv first/certs certs-1
for n in 2 3; do troupe cert node 127.0.0.1 --out "certs-$n"; done
cp -a certs-3 certs-4
have_accidents

step "a clone keeps its certificates"
stop TERM 1 2 3
troupe clone --name staging --data data-1 --data data-2 --data data-3
for n in 1 2 3; do start "$n" --join "${HTTP[1]},${HTTP[2]},${HTTP[3]}"; done
reads a 3
