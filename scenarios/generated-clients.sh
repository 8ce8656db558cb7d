#!/usr/bin/env bash
# title: Clients from openapi-python-client and openapi-typescript put, get, scan and transact
# nodes: 1
# regions: 2
# timeout: 10m
# shellcheck source=scenarios/openapi/lib.sh
source "$(dirname "$0")/openapi/lib.sh"
cd "$TROUPE_SCRATCH"
curl -sS --fail -o openapi.json "$BASE/openapi.json"

step "generate a Python client and use it"
PATH=$(virtual_environment "$HERE/requirements.txt")/bin:$PATH
openapi-python-client generate --path openapi.json --meta none --output-path troupe_client >generator.log 2>&1 ||
    fail "the generator failed: $(tail -n 30 generator.log)"
PYTHONPATH=$PWD python3 "$HERE/put.py" "$BASE"
PYTHONPATH=$PWD python3 "$HERE/basics.py" "$BASE"

step "generate TypeScript types, check a program against them, and run it"
# openapi-typescript needs TypeScript 5.
cp "$HERE"/{package.json,basics.ts} .
npm install --loglevel error --ignore-scripts --no-audit --no-fund
node_modules/.bin/openapi-typescript openapi.json --output schema.d.ts
node_modules/.bin/tsc --noEmit --strict --skipLibCheck --target esnext --module nodenext basics.ts
node basics.ts "$BASE"
step "done"
