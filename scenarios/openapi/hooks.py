"""Adds NDJSON support to schemathesis, and keeps it from locking itself out. The schema describes a single line."""

import hashlib
import json
import os

import schemathesis


@schemathesis.serializer("application/x-ndjson")
def one_line(ctx, value):
    return (json.dumps(value) + "\n").encode()


@schemathesis.deserializer("application/x-ndjson")
def last_line(ctx, response):
    return json.loads(response.content.splitlines()[-1])


@schemathesis.hook
def before_call(ctx, case, kwargs):
    own = {"fuzzer", hashlib.sha256(os.environ["TROUPE_TOKEN"].encode()).hexdigest()[:16]}
    for name, value in (case.path_parameters or {}).items():
        if isinstance(value, str) and value in own:
            case.path_parameters[name] = "other"
