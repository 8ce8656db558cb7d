#!/usr/bin/env python3
"""Prints the weights of a collation, as a MySQL 8 server reports them.

    weights.py utf8mb4_general_ci [options for mysql] > utf8mb4_general_ci.txt

For a name such as `gb18030_upper` or `gb18030_lower`, the weights are the two halves of the code
point that `UPPER` or `LOWER` returns.

Each line starts a run of code points, in hexadecimal: the first one, then its weights.

    c0 41                 all code points up to the next line have these weights
    61 41 +               the last weight rises by one with each code point
    4e00 ffa0 8d5c,17b8   the last weight is listed for each code point
"""
import subprocess
import sys

LISTED_PER_LINE = 16

name, options = sys.argv[1], sys.argv[2:]
charset, kind = name.split("_", 1)
character = f"CONVERT(CHAR(point USING utf32) USING {charset})"
if kind in ("upper", "lower"):
    value = f"CONVERT({kind}({character}) USING utf32)"
else:
    value = f"WEIGHT_STRING({character} COLLATE {name})"
query = f"""
    SET cte_max_recursion_depth = 2000;
    WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 1087),
         points (point) AS (SELECT a.i * 1024 + b.i FROM n a, n b WHERE b.i < 1024)
    SELECT point, HEX({value}) FROM points WHERE point NOT BETWEEN 0xD800 AND 0xDFFF ORDER BY point
"""
rows = subprocess.check_output(["mysql", "--batch", "--skip-column-names", *options, "-e", query], text=True)


def as_in_tidb(point, weights):
    """TiDB departs from MySQL in two places, and its indexes store the result."""
    if name == "gbk_chinese_ci" and point == ord("\\"):
        return [point]
    # Everything after CJK Extension E gets the implicit weights of an unassigned code point.
    if name == "utf8mb4_0900_ai_ci" and point > 0x2CEA1:
        return [0xFBC0 + (point >> 15), 0x8000 | point & 0x7FFF]
    return weights


runs = []
for row in rows.splitlines():
    point, digits = row.split("\t")
    point = int(point)
    weights = as_in_tidb(point, [int(digits[i : i + 4], 16) for i in range(0, len(digits), 4)])
    if runs:
        start, first, step = runs[-1]
        steps = [0, 1] if step is None else [step]
        fitting = [it for it in steps if weights == first[:-1] + [w + it * (point - start) for w in first[-1:]]]
        if fitting:
            runs[-1][2] = fitting[0]
            continue
    runs.append([point, weights, None])

# Runs of one code point share a line if only their last weights differ.
lines, listed, expected = [], 0, None
for start, weights, step in runs:
    is_single = step is None and weights != []
    if is_single and expected == (start, weights[:-1]) and listed < LISTED_PER_LINE:
        lines[-1] += f",{weights[-1]:x}"
        listed += 1
    else:
        lines.append(" ".join(f"{it:x}" for it in [start, *weights]) + " +" * (step or 0))
        listed = 1
    expected = (start + 1, weights[:-1]) if is_single else None
print(*lines, sep="\n")
