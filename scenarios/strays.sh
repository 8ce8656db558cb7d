#!/usr/bin/env bash
# title: A copied, a rolled-back and a wiped node each stop, and say why
# nodes: 1
# regions: 1
# timeout: 4m
# parallel: yes
#
# The runner's cluster is not used.
# shellcheck source=scenarios/strays/lib.sh
source "$(dirname "$0")/strays/lib.sh"
choose_addresses http 4
have_accidents

step "a rolled-back node is replaced in place"
wait_ready 60 1 2 3
take_image 3 image
stop TERM 3
rm -r data-3 && mv image data-3
is_refused a-node-was-rolled-back 3
wait_until 60 "Store 3 counts as down" ctl store drain 3
rm -r data-3
start 3 --join "${HTTP[1]}"
wait_until 90 "Store 3 is empty" ctl store remove 3 --yes
stop KILL 2
reads a 3
