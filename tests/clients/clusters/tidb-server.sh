#!/usr/bin/env bash
# title: A real TiDB runs SQL, imports and restores rows beside other clients, and survives the loss of a node
# nodes: 3
# regions: 1
# timeout: 30m
source "$(dirname "$0")/../../../scenarios/lib.sh"

command -v mysql >/dev/null || fail "this needs the client of MySQL or MariaDB"
port=$(free_port)
rows=${ROWS:-50000}
sql() { mysql --no-defaults --default-character-set=utf8mb4 -h127.0.0.1 -P"$port" -uroot -N test -e "$1"; }

# SQL EXPECTED
returns() {
    local actual
    actual=$(sql "$1" 2>&1) || true
    [ "$actual" = "$2" ] || fail "$1: expected '$2', got '$actual'"
}

# CONDITION ID: checks that Troupe evaluates the condition, and finds this order.
finds() {
    local query="SELECT id FROM orders WHERE $1"
    grep -q 'Selection.*cop\[tikv\]' <<<"$(sql "EXPLAIN $query")" || fail "TiDB does not push down $1"
    returns "$query" "$2"
}

step "the nodes share a folder for backups"
export TROUPE__JOBS__DIRECTORY=$TROUPE_SCRATCH/files
for node in 1 2 3; do kill_node "$node" && restart_node "$node"; done
wait_ready 60 1 2 3

step "TiDB starts with its default settings"
put /v1/kv/keys/mine untouched
"${TIDB_SERVER:?set it to the path of tidb-server}" --store tikv --path "$(control '.nodes[0].listeners.tidb')" \
    --host 127.0.0.1 -P "$port" --status-host 127.0.0.1 --status "$(free_port)" \
    --temp-dir "$TROUPE_SCRATCH/tidb" --socket "$TROUPE_SCRATCH/tidb.sock" \
    --log-slow-query "$TROUPE_SCRATCH/tidb-slow.log" >"$TROUPE_SCRATCH/tidb.log" 2>&1 &
tidb=$!
trap 'kill -9 "$tidb"' EXIT
wait_until 180 "TiDB accepts connections" sql "SELECT 1"

step "TiDB finds the Stores' start times and cores"
returns "SELECT COUNT(*) FROM information_schema.cluster_info WHERE type = 'tikv' AND start_time > NOW() - INTERVAL 1 HOUR" 3
(($(sql "CALIBRATE RESOURCE WORKLOAD OLTP_READ_WRITE") > 0)) || fail "TiDB has no estimate"

step "Troupe evaluates each family of functions"
sql "CREATE TABLE orders (id INT PRIMARY KEY, name VARCHAR(40) COLLATE utf8mb4_unicode_ci, city VARCHAR(9) CHARSET gbk,
        at DATETIME, total DECIMAL(10, 2), doc JSON, place VECTOR(2));
    INSERT INTO orders VALUES (1, 'Straße', '北京', '2024-02-29 10:00', 10.55, '{\"t\": [1, 2]}', '[1, 0]'),
        (2, 'Weg', '上海', '2025-12-31 23:59', -3.20, '{\"t\": [3]}', '[0, 1]')"
finds "name = 'STRASSE'" 1
finds "city > '南京'" 2
finds "CONCAT(LOWER(name), '!') = 'weg!'" 2
finds "name REGEXP '^S.*e$'" 1
finds "DATE_FORMAT(at + INTERVAL 1 YEAR, '%m-%d') = '02-28'" 1
finds "ROUND(ABS(total)) = 3" 2
finds "JSON_CONTAINS(doc, '3', '$.t')" 2
finds "VEC_L2_DISTANCE(place, '[0, 2]') = 1" 2

step "an index is built on 78 MB of wide rows"
numbers="WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 260)"
sql "CREATE TABLE wide (id INT PRIMARY KEY, n INT, body LONGTEXT);
    INSERT INTO wide $numbers SELECT i, i, REPEAT('x', 300000) FROM n;
    CREATE INDEX by_n ON wide (n)"
returns "SELECT SUM(LENGTH(body)) FROM wide USE INDEX (by_n) WHERE n > 0" 78000000

step "concurrent updates of several Regions all succeed"
sql "CREATE TABLE counts (id INT PRIMARY KEY, n INT, KEY (n)); INSERT INTO counts $numbers SELECT i, 0 FROM n;
    SPLIT TABLE counts BY (65), (130), (195)" >/dev/null
writers=()
for _ in 1 2 3 4; do
    sql "$(printf 'BEGIN; UPDATE counts SET n = n + 1 WHERE id > 0; COMMIT; %.0s' {1..5})" &
    writers+=($!)
done
for writer in "${writers[@]}"; do wait "$writer"; done
returns "SELECT DISTINCT n FROM counts" 20

source "$(dirname "$0")/tidb-regions.sh"

step "$rows rows are imported into four partitions"
seq "$rows" | awk '{ print $1 "," $1 % 1000 ",name-" $1 }' >"$TROUPE_SCRATCH/people.csv"
sql "CREATE TABLE people (id INT PRIMARY KEY, n INT, name VARCHAR(40)) PARTITION BY HASH (id) PARTITIONS 4;
    IMPORT INTO people FROM '$TROUPE_SCRATCH/people.csv'" >/dev/null
returns "SELECT COUNT(*) FROM people" "$rows"

step "a unique index finds a duplicate in another partition"
sql "UPDATE people SET name = 'name-1' WHERE id = 2"
refusal=$(sql "CREATE UNIQUE INDEX by_name ON people (name) GLOBAL" 2>&1) && fail "the index was built"
grep -q "Duplicate entry 'name-1'" <<<"$refusal" || fail "$refusal"

step "an index is built during writes, while the node that leads PD is killed"
change_people() {
    local id=0
    while [ ! -e "$TROUPE_SCRATCH/built" ] && is_running "$tidb"; do
        id=$((id + 2))
        # A statement may fail when the node dies.
        sql "BEGIN; UPDATE people SET n = n + 1 WHERE id = $id - 1; DELETE FROM people WHERE id = $id;
            INSERT INTO people VALUES ($rows + $id, $id, 'new'); COMMIT" || true
        sleep 0.05
    done
}
# QUERY: succeeds if it returns a row.
has_row() { [ -n "$(sql "$1")" ]; }
finished="(SELECT id, state FROM mysql.tidb_background_subtask
    UNION SELECT id, state FROM mysql.tidb_background_subtask_history) AS subtasks WHERE state = 'succeed'"
before=$(sql "SELECT MAX(id) FROM $finished")
victim=$(node_that_leads_pd)
change_people &
writer=$!
sql "CREATE INDEX by_n ON people (n, name)" &
builder=$!
wait_until 300 "a part of the index is ingested" has_row "SELECT 1 FROM $finished AND id > $before"
kill_node "$victim"
wait "$builder"
touch "$TROUPE_SCRATCH/built"
wait "$writer"
grep -q 'add index.*ingest' <<<"$(sql "ADMIN SHOW DDL JOBS 1")" || fail "TiDB did not ingest the index"
has_row "SELECT 1 FROM people WHERE name = 'new' LIMIT 1" || fail "no write succeeded"
sql "ADMIN CHECK TABLE people"
returns "SELECT COUNT(*) FROM people USE INDEX (by_n) WHERE n >= 0" "$rows"

step "SQL and schema changes go on without that node"
sql "UPDATE counts SET n = n + 1; ALTER TABLE counts ADD COLUMN note TEXT; ADMIN CHECK TABLE counts; ADMIN CHECK TABLE wide"
returns "SELECT DISTINCT n FROM counts" 21

step "a backup outside jobs.directory is refused, and the nodes log why"
restart_node "$victim"
wait_ready 60 "$victim"
refusal=$(sql "BACKUP TABLE people TO 'local://$TROUPE_SCRATCH/elsewhere'" 2>&1) && fail "the backup succeeded"
grep -q "permission denied" <<<"$refusal" || fail "$refusal"
grep -q "must be below the node's jobs.directory" "$TROUPE_SCRATCH"/node-?.log || fail "no node has logged the cause"

step "a restore from a folder with an unusual name survives a crash of a node"
folder="local://$TROUPE__JOBS__DIRECTORY/größe +1@100%25%23"
sql "CREATE TABLE noise (id INT PRIMARY KEY, body BLOB); SPLIT TABLE noise BETWEEN (0) AND (32000) REGIONS 8;
    INSERT INTO noise $numbers SELECT a.i * 120 + b.i, RANDOM_BYTES(900 + b.i) FROM n AS a, n AS b WHERE b.i <= 120" >/dev/null
digest="SELECT COUNT(*), BIT_XOR(CRC32(body)) FROM noise"
expected=$(sql "$digest")
sql "BACKUP TABLE noise TO '$folder'; DROP TABLE noise" >/dev/null
sql "RESTORE TABLE noise FROM '$folder' RATE_LIMIT = 1 MB/SECOND" >/dev/null &
restorer=$!
wait_until 120 "some rows are restored" has_row "SELECT 1 FROM noise LIMIT 1"
kill_node "$victim"
restart_node "$victim"
is_running "$restorer" || fail "the restore had ended before the node died"
wait "$restorer"
returns "$digest" "$expected"

step "TiDB's rows stay apart from other keys"
wait_ready 60 1
use_node 1
get /v1/kv/scan
expect_json '[.items[].key] | join(",")' mine
step "done"
