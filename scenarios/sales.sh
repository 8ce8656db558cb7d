#!/usr/bin/env bash
# title: Four workers sell 60 items in 60 patches; other fields keep their text, and a watch sees each sale
# nodes: 3
# regions: 1
# timeout: 120s
# parallel: yes
# shellcheck source=scenarios/lib.sh
source "$(dirname "$0")/lib.sh"

SELL='[{"op":"test","path":"/stock","ge":1},{"op":"increment","path":"/stock","value":-1}]'
item() { printf '{"id": 12345678901234567890, "stock": %s, "price": 1.10}' "$1"; }

sell() {
    local sale
    use_node $((1 + $1 % 3))
    for ((sale = 0; sale < 15; sale++)); do
        request PATCH /v1/kv/keys/item/1 --data-binary "$SELL"
        expect_status 200
    done
}

step "stock 60 items"
put /v1/kv/keys/item/1 "$(item 60)"
expect_status 200
first=$(jq -r .version <<<"$BODY")

step "four workers send 15 requests each, and all succeed"
workers=()
for worker in 0 1 2 3; do
    sell "$worker" &
    workers+=("$!")
done
for pid in "${workers[@]}"; do
    wait "$pid" || fail "a worker failed"
done

step "the next sale is refused"
request PATCH /v1/kv/keys/item/1 --data-binary "$SELL"
expect_status 412
get /v1/kv/keys/item/1
expect_json .value "$(item 0)"
last=$(jq -r .version <<<"$BODY")

step "a watch has seen the stock fall one by one"
get "/v1/watch?key=item/1&from=$first&until=$last"
seen=$(jq -r 'select(.type == "put") | .value | fromjson | .stock' <<<"$BODY")
[ "$seen" = "$(seq 59 -1 0)" ] || fail "the stocks were $seen"

step "restock on the command line"
troupe kv patch item/1 '{"stock":5}' >/dev/null
get /v1/kv/keys/item/1
expect_json .value "$(item 5)"
step "done"
