#!/usr/bin/env bash
# title: The Helm chart fits Kubernetes' schemas; its pods start in parallel, and one restarts without failing a write
# nodes: 1
# regions: 1
# timeout: 20m
# parallel: yes
#
# The runner's cluster is not used. The timeout leaves room for building Helm.
source "$(dirname "$0")/kubernetes/lib.sh"
"$PYTHON" "$KUBERNETES/rendering.py"
run_with_pods start
