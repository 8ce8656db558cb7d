#!/usr/bin/env bash
# title: With the installed Python package, a user's test catches a transfer that is repeated after an unknown outcome
# nodes: 1
# regions: 1
# timeout: 8m
# shellcheck source=scenarios/openapi/lib.sh
source "$(dirname "$0")/openapi/lib.sh"
PACKAGE=$HERE/../../http_api/python

step "install the package beside pytest, outside the checkout"
PATH=$(virtual_environment "$PACKAGE/tests/fixture/requirements.txt")/bin:$PATH
python3 -m pip install --quiet --disable-pip-version-check --target site "$PACKAGE"
cp "$PACKAGE"/tests/fixture/test_*.py .
export PYTHONPATH=$PWD/site TROUPE_TEST_LOGS=$PWD/logs

step "the manual's test fails without an idempotency key, and passes with one"
[[ $(<"$HERE/../../docs/using/faults.md") == *"$(<test_transfer.py)"* ]] || fail "the manual has another test"
if pytest test_transfer.py >report.txt; then fail "the repeated transfer was not caught"; fi
grep -q '^FAILED .*\[None\]' report.txt || fail "$(<report.txt)"
grep -q '1 failed, 1 passed' report.txt || fail "$(<report.txt)"

step "only the failed test has left its logs"
grep -q "logs and slow traces are in $PWD/logs/" report.txt || fail "$(<report.txt)"
left=(logs/*)
((${#left[@]} == 1)) || fail "expected one directory: ${left[*]}"
grep -q 'loses the reply' "${left[0]}/timeline.txt"
grep -q listening "${left[0]}/node-1.log"

step "clusters take faults, run side by side, and end with a killed test"
pytest --quiet test_cluster.py
