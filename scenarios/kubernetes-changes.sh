#!/usr/bin/env bash
# title: The Helm chart's pods restart in turn, scale out and in, lose volumes, wait for each other and change their authority
# nodes: 1
# regions: 1
# timeout: 40m
# parallel: yes
#
# The runner's cluster is not used.
source "$(dirname "$0")/kubernetes/lib.sh"
run_with_pods restart
run_with_pods scale
run_with_pods lose_volumes
run_with_pods replace_authority
run_with_pods without_tls
