#!/usr/bin/env bash
# title: An installed binary serves a put, a transaction and the dashboard
# nodes: 3
# regions: 1
# timeout: 2m
set -euo pipefail

# TEXT PATH [OPTION…]: sends a request, whose response must contain the text.
expect() {
    local body
    body=$(curl --silent --show-error --fail "$TROUPE_URL$2" "${@:3}")
    [[ $body == *"$1"* ]] || { echo "$2 lacks $1: $body" >&2 && exit 1; }
}

expect version /v1/kv/keys/from -X PUT -d 100
expect true /v1/txn -d '{"then":[{"add":{"key":"from","by":-5}},{"add":{"key":"to","by":5}}]}'
expect '"value":"95"' /v1/kv/keys/from
expect '"value":"5"' /v1/kv/keys/to
expect app.js /ui/
expect import /ui/app.js
expect swagger /docs/
