#!/usr/bin/env python3
"""Prints the weights of a collation, as a MySQL 8 server reports them.

    weights.py utf8mb4_general_ci [options for mysql] > utf8mb4_general_ci.txt

Each line starts a run of code points, in hexadecimal: the first one, then its weights. After a
final `+`, the last weight rises by one with each code point. Otherwise all have the same weights.
"""
import subprocess
import sys

collation, options = sys.argv[1], sys.argv[2:]
query = f"""
    SET cte_max_recursion_depth = 2000;
    WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 1087),
         points (point) AS (SELECT a.i * 1024 + b.i FROM n a, n b WHERE b.i < 1024)
    SELECT point, HEX(WEIGHT_STRING(CONVERT(CHAR(point USING utf32) USING utf8mb4) COLLATE {collation}))
    FROM points WHERE point NOT BETWEEN 0xD800 AND 0xDFFF ORDER BY point
"""
rows = subprocess.check_output(["mysql", "--batch", "--skip-column-names", *options, "-e", query], text=True)

runs = []
for row in rows.splitlines():
    point, digits = row.split("\t")
    point, weights = int(point), [int(digits[i : i + 4], 16) for i in range(0, len(digits), 4)]
    if runs:
        start, first, step = runs[-1]
        steps = [0, 1] if step is None else [step]
        fitting = [it for it in steps if weights == first[:-1] + [w + it * (point - start) for w in first[-1:]]]
        if fitting:
            runs[-1][2] = fitting[0]
            continue
    runs.append([point, weights, None])
for start, weights, step in runs:
    print(*(f"{it:x}" for it in [start, *weights]), *["+"] * (step or 0))
