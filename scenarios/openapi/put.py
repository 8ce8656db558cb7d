"""The first program that a user of a generated client writes. Usage: python3 put.py URL."""

# The scenario generates troupe_client.
# mypy: disable-error-code="import-not-found"

import sys

from troupe_client import Client
from troupe_client.api.kv import kv_key_get, kv_key_put

for value in ["world", 'say "é"\n', ""]:
    kv_key_put.sync("hello", client=Client(sys.argv[1]), body=value)
    row = kv_key_get.sync("hello", client=Client(sys.argv[1]))
    assert row.value == value, row
