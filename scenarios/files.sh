#!/usr/bin/env bash
# title: CSV, JSON and dumps import through the CLI and HTTP; exports follow the file's name
# nodes: 1
# regions: 1
# timeout: 60s
# parallel: yes
source "$(dirname "$0")/lib.sh"
FILES=$(cd "$(dirname "$0")/../http_api/files/testdata" && pwd)

# PREFIX: prints KEY=VALUE for each key with this prefix, without the prefix.
stored() {
    get "/v1/kv/scan?prefix=$1"
    jq -r --arg prefix "$1" '[.items[] | "\(.key | ltrimstr($prefix))=\(.value)"] | join(" ")' <<<"$BODY"
}
same() { [ "$1" = "$2" ] || fail "expected '$2', got '$1'"; }

# FILE EXPECTED [KEY]
imports() {
    troupe kv import "$FILES/$1" --prefix "cli/$1/" ${3:+--key "$3"}
    same "$(stored "cli/$1/")" "$2"
    request POST "/v1/kv/import?prefix=http/$1/${3:+&key=$3}" --data-binary "@$FILES/$1"
    same "$(stored "http/$1/")" "$2"
}

# FILE MESSAGE
is_refused() {
    fails_with "$2" --url "$BASE" kv import "$FILES/$1"
    request POST /v1/kv/import --data-binary "@$FILES/$1"
    [[ $BODY == *"$2"* ]] || fail "expected '$2'"
}

step "documents need a key"
people='1={"id":1,"name":"Ada","age":36} 2={"id":2,"name":"Zoë","age":41}'
imports people.csv "$people" id
imports array.json '1={"id":1,"name":"Ada"} 2={"id":2,"name":"Zoë"}' id
imports documents.jsonl '1={"id":1,"name":"Ada"} 2={"id":2,"name":"Zoë"}' id

step "rows and dumps need no options"
for file in rows-array.json rows.jsonl.gz bom.jsonl; do imports "$file" p/1=Ada; done
imports utf16.jsonl p/1=a
imports cr.jsonl 'p/1=a p/2=b'
imports number-value.jsonl p/1=5
imports etcdctl-get.json '/app/db/host=db1 /app/db/port=5432'
imports consul-export.json app/db/host=db1
request POST /v1/kv/import -H 'Content-Encoding: gzip' --data-binary "@$FILES/rows.jsonl.gz"
same "$(stored p/)" 1=Ada

step "mistakes are named"
for file in people.csv array.json documents.jsonl; do is_refused "$file" --key; done
is_refused object-value.jsonl 'wrap it'
is_refused latin1.jsonl 'not UTF-8'
is_refused nan.jsonl NaN
is_refused bad-second-line.jsonl 'line 2: trailing comma'
troupe kv import "$FILES/latin1.jsonl" --encoding windows-1252
same "$(stored p/)" 1=Zoë
printf 'id,n\n1,a\n1,b\n' >twice.csv
fails_with 'also on line 2' --url "$BASE" kv import twice.csv --key id --dry-run

step "a table without a header and an array within an object name their options"
fails_with --columns --url "$BASE" kv import "$FILES/no-header.csv" --key @row
troupe kv import "$FILES/no-header.csv" --key @row --columns id,city,total --prefix named/
expect_json .rows 3
fails_with --array --url "$BASE" kv import "$FILES/wrapped.json" --key id
troupe kv import "$FILES/wrapped.json" --key id --array data --prefix wrapped/
same "$(stored wrapped/)" '1={"id":1} 2={"id":2}'

step "a failed or empty import says only what applies"
# FILE EXPECTED UNEXPECTED [ARGS]
says() {
    local output
    output=$("$TROUPE_BIN" --url "$BASE" kv import "$1" --prefix said/ "${@:4}" 2>&1) || true
    [[ $output == *"$2"* && $output != *"$3"* ]] || fail "expected '$2' without '$3', got: $output"
}
printf '{"id":1}\n{"id":"Zo\xeb"}\n' >late.jsonl
says late.jsonl 'line 2: 1 row was imported before that, and none after' unknown --key id
says "$FILES/documents.jsonl" --key 'what to do'
: >empty.csv
says empty.csv 'the file is empty' truncated --key id

step "a dry run writes nothing"
"$TROUPE_BIN" --url "$BASE" kv import "$FILES/people.csv" --key id --prefix dry/ --dry-run >shown
grep -q 'dry/2 .*Zoë' shown || fail "the documents were not shown: $(cat shown)"
same "$(stored dry/)" ''

step "exports follow the file's name, and import again"
put /v1/kv/keys/cli/people.csv/3 '{"id":3,"name":"=1+1","age":-1}'
troupe kv import "$FILES/long-keys.jsonl"
for prefix in /tenants/ cli/people.csv/; do
    for name in out.ndjson.gz out.tsv.gz out.csv; do
        "$TROUPE_BIN" --url "$BASE" kv export --prefix "$prefix" --to "$name"
        [[ $name != *.gz ]] || gzip --test "$name"
        troupe kv import "$name" --prefix "$name/"
        expect_json .rows 3
        same "$(stored "$name/$prefix")" "$(stored "$prefix")"
    done
done
same "$(tail -n 1 out.csv)" "cli/people.csv/3,3,'=1+1,-1"
"$TROUPE_BIN" --url "$BASE" kv export --prefix p/ -o ndjson --to lines.csv
same "$(head -n 1 lines.csv | jq -r .key)" p/1
fails_with 'cannot write a .tsv file' --url "$BASE" kv export -o csv --to out.tsv
fails_with 'cannot write a .xlsx file' --url "$BASE" kv export --to out.xlsx

step "a query prints CSV"
result=$("$TROUPE_BIN" --url "$BASE" query --prefix cli/people.csv/ --select json.name --select json.age -o csv)
same "$result" $'json.name,json.age\nAda,36\nZoë,41\n\'=1+1,-1'
fails_with 'csv works with' --url "$BASE" kv get p/1 -o csv
step "done"
