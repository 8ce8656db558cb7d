#!/usr/bin/env bash
# title: A stopped node's directory is inspected, verified and exported without a change, even if it is damaged
# nodes: 1
# regions: 2
# options: --fixed-regions --set storage.flush-interval=1h
# timeout: 3m
# parallel: yes
# shellcheck source=scenarios/lib.sh
source "$(dirname "$0")/lib.sh"
HERE=$(cd "$(dirname "$0")" && pwd)
DATA=$TROUPE_SCRATCH/../cluster/node-1/data
cd "$TROUPE_SCRATCH" || exit
mkdir temporary
export TMPDIR=$PWD/temporary

fingerprint() { find "$1" -printf '%p %s %T@ %m\n' -type f ! -name RESERVE -exec cksum {} + | sort; }
# CODE COMMAND DIR [ARGS]: runs `troupe data`, and checks its exit code and that it leaves no trace.
offline() {
    local before code=0
    before=$(fingerprint "$3")
    "$TROUPE_BIN" --output json data "$2" --data "$3" "${@:4}" >stdout 2>stderr || code=$?
    ((code == $1)) || fail "expected exit code $1, got $code: $(<stderr)"
    diff <(fingerprint "$3") - <<<"$before" || fail "the directory has changed"
    [ -z "$(ls temporary)" ] || fail "temporary files are left"
}
said() { grep -q -- "$1" stderr || fail "expected '$1', got: $(<stderr)"; }
summary() { tail -n 1 "$1" | jq -r '"\(.rows) rows, checksum \(.checksum)"'; }
same() { [ "$1" = "$2" ] || fail "expected '$2', got '$1'"; }
copy() { rm -rf copy && mkdir copy && tar -C "$DATA" --exclude=RESERVE -c . | tar -C copy -x; }
# FILE [OFFSET]: overwrites a few bytes, by default after a quarter of the file.
scratch() { printf damage | dd of="$1" bs=1 seek="${2:-$(($(stat -c %s "$1") / 4))}" conv=notrunc status=none; }
largest_table() { find copy/kv -name '*.sst' -printf '%s %p\n' | sort -n | tail -n 1 | cut -d ' ' -f 2; }

step "a running node and a folder without a Store are refused"
fails_with "stop it first" data verify --data "$DATA"
offline 3 inspect temporary

step "flush some rows; then write, split, leave locks, and kill the node"
import_rows 1000 500
kill -TERM "$(node_pid 1)"
wait_until 30 "the node has stopped" is_gone "$(node_pid 1)"
restart_node 1
wait_ready 60 1
splits() { get '/v1/regions?space=kv&key=doc/5' && ctl region split "$(jq '.items[0].id' <<<"$BODY")" doc/5 --wait 20s; }
wait_until 60 "a Region splits" splits
post /v1/kv/put "$(jq -nc '{items: [range(50) | {key: "doc/\(.)", value: ("v" * (. * 10 + 1))}]}')"
expect_status 200
troupe kv del doc/7
troupe kv put --ttl 9h doc/8 lasting
troupe kv put --keyspace 7 other keyspace
python3 "$HERE/upgrade.py" "$(control '.nodes[0].grpc')" leave-locks
# No flush is due before the node is killed.
troupe kv put --space raw last only-in-the-log
documents=$(exported kv prefix=doc/) raw=$(exported raw)
kill_node 1

step "the export has every acknowledged write"
before=$(fingerprint "$DATA")
troupe data inspect --data "$DATA"
expect '.keyspaces == ["kv@0", "kv@7", "raw@0"] and any(.items[]; .start == "kv@0:doc/5")'
troupe data verify --data "$DATA"
expect '.problems == 0 and .rows > 1050'
troupe data export --data "$DATA" --to kv.ndjson
said "locked: kv@0:lock3" && said "also has keys in kv@7, raw@0"
same "$(jq -r '.key // empty | select(startswith("lock"))' kv.ndjson | xargs)" "lock1 lock2"
troupe data export --data "$DATA" --space raw --to raw.ndjson
same "$(summary raw.ndjson)" "$raw"
same "$(fingerprint "$DATA")" "$before"
offline 0 export "$DATA" --prefix doc/
same "$(summary stdout)" "$documents"
offline 74 export "$DATA" --to kv.ndjson

step "a damaged block costs only its own rows"
copy && scratch "$(largest_table)"
offline 74 verify copy
offline 6 export copy --space raw
said "the keys from raw@0:.* are damaged"
BODY=$(tail -n 1 stdout) && expect '.rows > 900 and .rows < 1001'
same "$(grep -cvxFf raw.ndjson stdout)" 1

step "a keyspace whose first block is damaged is still listed"
copy && scratch "$(largest_table)" 10
offline 0 inspect copy
BODY=$(<stdout) && expect 'any(.keyspaces[]; . == "raw@0")'

step "without a table file or the manifest, the other files are read"
copy && rm "$(largest_table)"
offline 74 verify copy
offline 6 export copy --space raw
grep -q only-in-the-log stdout || fail "the log was not replayed"
copy && rm copy/kv/MANIFEST-*
offline 6 export copy --space raw
same "$(summary stdout)" "$raw"

step "a damaged log is read up to the damage"
log=copy/raft/0000000000000001.raftlog
copy && scratch "$log" "$(grep -abo only-in-the-log "$log" | cut -d : -f 1)"
offline 74 verify copy
offline 6 export copy --prefix doc/
same "$(summary stdout)" "$documents"

step "an older log file is missed"
copy && mv copy/raft/000000000000000{1,2}.rewrite
offline 74 verify copy
said "0000000000000001.rewrite is missing"
offline 6 export copy --space raw
same "$(summary stdout)" "$raw"
fails_with "0000000000000001.rewrite is missing" start --data copy --http "127.0.0.1:$(free_port)" --grpc "127.0.0.1:$(free_port)"

step "the node starts again, and imports the files"
restart_node 1
wait_ready 60 1
troupe kv import --verify --keyspace 9 kv.ndjson
same "$(exported kv keyspace=9)" "$(exported kv timeout=30s)"
get '/v1/kv/keys/doc/8?keyspace=9'
expect '.ttl_ms > 0'
troupe kv import --verify --keyspace 9 --space raw raw.ndjson
same "$(exported raw keyspace=9)" "$raw"
