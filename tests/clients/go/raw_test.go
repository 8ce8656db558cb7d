package clients

import (
	"fmt"
	"hash/crc64"
	"testing"

	"github.com/pingcap/kvproto/pkg/kvrpcpb"
	"github.com/stretchr/testify/require"
	"github.com/tikv/client-go/v2/rawkv"
)

func TestRawJSON(t *testing.T) {
	c := rawClient(t)
	ok(t, c.Put(ctx, b("json"), b("grpc")))
	equal(t, "grpc", act(t, "value raw json"))
	act(t, "json PUT /v1/raw/keys/json json")
	equal(t, "json", must(c.Get(ctx, b("json")))(t))
	ok(t, c.Delete(ctx, b("json")))
	require.Nil(t, must(c.Get(ctx, b("json")))(t))
}

func TestRawRanges(t *testing.T) {
	c := rawClient(t)
	show := func(keys, values []b, err error) string {
		ok(t, err)
		return fmt.Sprintf("%s %s", keys, values)
	}
	ok(t, c.BatchPut(ctx, words("r/1 r/2 r/3 r/4 r/5"), words("1 2 3 4 5")))
	act(t, "split raw r/2 r/4")
	equal(t, []b{b("1"), nil, b("5")}, must(c.BatchGet(ctx, words("r/1 r/9 r/5")))(t))
	equal(t, "[r/1 r/2 r/3 r/4] [1 2 3 4]", show(c.Scan(ctx, b("r/"), nil, 4)))
	equal(t, "[r/4 r/3 r/2 r/1] [4 3 2 1]", show(c.ReverseScan(ctx, b("r/5"), b("r/1"), 9)))
	ok(t, c.DeleteRange(ctx, b("r/2"), b("r/5")))
	ok(t, c.BatchDelete(ctx, words("r/1 r/9")))
	equal(t, "[r/5] []", show(c.Scan(ctx, b("r/"), b("r0"), 9, rawkv.ScanKeyOnly())))
}

// TiKV's checksum covers each key as it is sent, with its keyspace prefix.
func TestRawChecksum(t *testing.T) {
	c := rawClient(t)
	ok(t, c.BatchPut(ctx, words("sum/a sum/b sum/c"), words("1 2 3")))
	act(t, "split raw sum/b")
	want := rawkv.RawChecksum{TotalKvs: 2}
	for _, row := range words("sum/a1 sum/b2") {
		if apiVersion() == kvrpcpb.APIVersion_V2 {
			row = append(b("r\x00\x00\x00"), row...)
		}
		want.Crc64Xor ^= crc64.Checksum(row, crc64.MakeTable(crc64.ECMA))
		want.TotalBytes += uint64(len(row))
	}
	equal(t, want, must(c.Checksum(ctx, b("sum/"), b("sum/c")))(t))
}

func TestRawTTL(t *testing.T) {
	c := rawClient(t)
	ok(t, c.BatchPutWithTTL(ctx, words("ttl/never ttl/late"), words("v v"), []uint64{0, 100}))
	equal(t, 0, *must(c.GetKeyTTL(ctx, b("ttl/never")))(t))
	require.InDelta(t, 90, *must(c.GetKeyTTL(ctx, b("ttl/late")))(t), 10)
	ok(t, c.PutWithTTL(ctx, b("ttl/soon"), b("v"), 1))
	eventually(t, func() bool { return must(c.Get(ctx, b("ttl/soon")))(t) == nil })
	require.Nil(t, must(c.GetKeyTTL(ctx, b("ttl/soon")))(t))
}

func TestRawCompareAndSwap(t *testing.T) {
	c := rawClient(t).SetAtomicForCAS(true)
	swap := func(from, to b) []any {
		previous, swapped, err := c.CompareAndSwap(ctx, b("cas"), from, to)
		ok(t, err)
		return []any{previous, swapped}
	}
	equal(t, []any{b(nil), true}, swap(nil, b("a")))
	equal(t, []any{b("a"), false}, swap(nil, b("b")))
	equal(t, []any{b("a"), true}, swap(b("a"), b("b")))
	equal(t, []any{b("b"), false}, swap(b("a"), b("c")))
}

func TestRawLargeScan(t *testing.T) {
	c := rawClient(t)
	for i := range 24 {
		ok(t, c.Put(ctx, fmt.Appendf(nil, "large/%d", i), make(b, 1<<20)))
	}
	keys, _, err := c.Scan(ctx, b("large/"), b("large0"), 100)
	ok(t, err)
	equal(t, 24, len(keys))
}
