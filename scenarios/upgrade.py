"""Writes and reads the data of upgrade.sh that the JSON API cannot reach.

    upgrade.py ADDRESS put-etcd-keys|show-etcd-keys|leave-locks|drop-range
"""

import sys

import wire

ADDRESS = sys.argv[1]


def call(method, fields):
    response = wire.call(ADDRESS, method, wire.message(fields))
    assert response is not None, f"{method} failed"
    return response


def put_etcd_keys():
    call("etcdserverpb.Lease/LeaseGrant", {1: 9_000_000_000, 2: 7})
    for key, lease in [(b"etcd/plain", 0), (b"etcd/plain", 0), (b"etcd/leased", 7)]:
        call("etcdserverpb.KV/Put", {1: key, 2: b"value", 3: lease})


def show_etcd_keys():
    for row in wire.values(call("etcdserverpb.KV/Range", {1: b"etcd/", 2: b"etcd0"}), 2):
        print(*(wire.first(row, number) for number in range(1, 7)))


def timestamp():
    time = wire.first(call("pdpb.PD/Tso", {2: 1}), 3)
    return wire.first(time, 1) << 18 | (wire.first(time, 2) or 0)


def leave_locks():
    """Locks `lock2` for a transaction that has committed, and `lock3` for one that never will."""
    keys = [b"x\0\0\0lock%d" % number for number in [1, 2, 3]]
    context, first, second = wire.context(ADDRESS, keys[0][:7]), timestamp(), timestamp()
    for key, primary, start in [(keys[0], keys[0], first), (keys[1], keys[0], first), (keys[2], keys[2], second)]:
        mutation = wire.message({2: key, 3: b"v" * 1000})
        assert call("tikvpb.Tikv/KvPrewrite", {1: context, 2: mutation, 3: primary, 4: start, 5: 1000}) == b""
    assert wire.first(call("tikvpb.Tikv/KvCommit", {1: context, 2: first, 3: keys[0], 4: timestamp()}), 3)


def drop_range() -> None:
    keys = {2: b"x\0\0\0dropped/", 3: b"x\0\0\0dropped0"}
    assert call("tikvpb.Tikv/UnsafeDestroyRange", {1: wire.field(21, 2)} | keys) == b""


COMMANDS = {"put-etcd-keys": put_etcd_keys, "show-etcd-keys": show_etcd_keys, "leave-locks": leave_locks, "drop-range": drop_range}
COMMANDS[sys.argv[2]]()
