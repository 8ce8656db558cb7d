#!/usr/bin/env bash
# title: The Python client's transfers, watches, scans, locks and a unique index stay right while replies are lost and nodes are killed
# nodes: 3
# regions: 4
# timeout: 8m
# parallel: yes
# shellcheck source=scenarios/lib.sh
source "$(dirname "$0")/lib.sh"
cd "$(dirname "$0")/../http_api/python/tests"

step "choose among near and far nodes"
python3 -m unittest test_choice test_nearest

step "use every call, and lose chosen requests and replies in a proxy"
python3 -m unittest test_calls test_lost_messages test_asyncio

step "kill nodes during transfers, a watch, a scan and a lock"
python3 -m unittest test_kills

step "kill nodes during transfers, the build of a unique index, and races for its values"
python3 -m unittest test_unique

step "install the package with pip, and import it"
python3 -m pip install --quiet --disable-pip-version-check --target "$TROUPE_SCRATCH/site" ..
PYTHONPATH=$TROUPE_SCRATCH/site python3 -S -c 'from troupe import Client'
step "done"
