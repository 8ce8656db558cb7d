# shellcheck shell=bash
# A part of tidb-server.sh. The same rows lie in a table of one Region, `whole`, and in one of over
# a hundred, `cut`, most of which are empty. Every statement must give the same result for both.

# STATEMENTS, with @ for the table.
agree() {
    local expected
    expected=$(sql "${1//@/whole}") || fail "$1"
    returns "${1//@/cut}" "$expected"
}

# COLUMNS_AND_OPTIONS STEP: splits the rows and the index at every multiple of STEP.
create_both() {
    local bounds
    bounds="($(seq -s '), (' "$2" "$2" 10000))"
    sql "DROP TABLE IF EXISTS whole, cut; CREATE TABLE whole $1; CREATE TABLE cut $1;
        SPLIT TABLE cut BY $bounds; SPLIT TABLE cut INDEX by_n BY $bounds" >/dev/null
    (($(sql "SHOW TABLE cut REGIONS" | wc -l) > 100)) || fail "the table was not split"
}

# The sum itself depends on the table's id.
checksums_agree() {
    local table
    for table in whole cut cut cut; do sql "ADMIN CHECKSUM TABLE $table" | cut -f4-; done >"$TROUPE_SCRATCH/sums"
    [ "$(sort -u "$TROUPE_SCRATCH/sums" | wc -l)" = 1 ] || fail "the checksums count $(cat "$TROUPE_SCRATCH/sums")"
}

statistics_agree() {
    local version histograms="mysql.stats_histograms JOIN information_schema.tables ON table_id = tidb_table_id"
    for version in 1 2; do
        agree "DROP STATS @; SET tidb_analyze_version = $version; ANALYZE TABLE @ ALL COLUMNS;
            SELECT is_index, hist_id, distinct_count, null_count FROM $histograms WHERE table_name = '@' ORDER BY 1, 2"
        returns "SELECT distinct_count FROM $histograms WHERE table_name = 'cut' AND NOT is_index AND hist_id = 2" \
            "$(sql "SELECT COUNT(DISTINCT n) FROM whole")"
    done
}

queries_agree() {
    local settings
    for settings in "tidb_enable_paging = OFF" "tidb_min_paging_size = 1, tidb_max_paging_size = 4" \
        "tidb_enable_chunk_rpc = OFF, tidb_store_batch_size = 16"; do
        agree "SET $settings;
            SELECT COUNT(*), COUNT(n), SUM(n), AVG(n), MIN(name), MAX(name), BIT_XOR(n) FROM @ USE INDEX ();
            SELECT COUNT(*), SUM(n), MAX(name) FROM @ USE INDEX () WHERE n > 99999;
            SELECT /*+ HASH_AGG() */ name, COUNT(*) FROM @ GROUP BY name ORDER BY name;
            SELECT /*+ STREAM_AGG() */ n, COUNT(*) FROM @ USE INDEX (by_n) GROUP BY n ORDER BY n;
            SELECT * FROM @ ORDER BY id; SELECT * FROM @ ORDER BY id DESC LIMIT 70;
            SELECT * FROM @ ORDER BY name DESC, id LIMIT 5, 20;
            SELECT * FROM @ USE INDEX (by_n) WHERE n >= 0 ORDER BY n DESC, id DESC;
            SELECT /*+ INDEX_LOOKUP_PUSHDOWN(@, by_n) */ * FROM @ WHERE n < 5000 ORDER BY name, id;
            SELECT /*+ USE_INDEX_MERGE(@, PRIMARY, by_n) */ * FROM @ WHERE id > 9000 OR n < 50 ORDER BY id;
            SELECT /*+ INL_JOIN(b) */ a.id, b.id FROM @ a JOIN @ b ON a.id = b.n ORDER BY 1, 2"
    done
    agree "ADMIN CHECK TABLE @; SET tidb_enable_fast_table_check = OFF; ADMIN CHECK TABLE @"
}

# Three runs of ids and of `n`, with wide gaps.
seq 0 149 | awk '{ run = $1 % 3; print 2000 + run * 3550 + $1 "," ($1 % 10 ? run * 4000 + $1 % 40 : "\\N") ",name-" $1 % 17 }' \
    >"$TROUPE_SCRATCH/sparse.csv"
columns="n INT, name VARCHAR(20), KEY by_n (n)"
tables=(
    "an integer key" "(id INT PRIMARY KEY, $columns)" 175
    "a clustered key" "(id DECIMAL(9) PRIMARY KEY CLUSTERED, $columns)" 175
    "partitions, one of them empty" "(id INT PRIMARY KEY, $columns) PARTITION BY RANGE (id) (PARTITION a VALUES LESS THAN (1000),
        PARTITION b VALUES LESS THAN (6000), PARTITION c VALUES LESS THAN MAXVALUE)" 525
)
for ((at = 0; at < ${#tables[@]}; at += 3)); do
    step "empty Regions change no result in a table with ${tables[at]}"
    create_both "${tables[at + 1]}" "${tables[at + 2]}"
    checksums_agree
    for table in whole cut; do sql "IMPORT INTO $table FROM '$TROUPE_SCRATCH/sparse.csv'" >/dev/null; done
    returns "SELECT COUNT(*) FROM cut" 150
    checksums_agree
    statistics_agree
    queries_agree
    # The first row of each Region that has any.
    (($(sql "SELECT id FROM cut TABLESAMPLE REGIONS()" | wc -l) >= 3)) || fail "the sample lacks a Region"
    agree "CREATE UNIQUE INDEX by_name ON @ (name, id); DELETE FROM @ WHERE id < 3000; UPDATE @ SET n = n + 1;
        ADMIN CHECK TABLE @; SELECT * FROM @ USE INDEX (by_name) WHERE name > '' ORDER BY name, id"
    checksums_agree
done
sql "DROP TABLE whole, cut"
