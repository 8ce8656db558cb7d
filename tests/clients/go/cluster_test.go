package clients

import (
	"os"
	"testing"

	"github.com/pingcap/kvproto/pkg/pdpb"
	"github.com/stretchr/testify/require"
	"github.com/tikv/client-go/v2/config"
	"github.com/tikv/client-go/v2/rawkv"
	"github.com/tikv/client-go/v2/txnkv"
	pd "github.com/tikv/pd/client"
)

func TestTxnSplitAndScatter(t *testing.T) {
	s := txnClient(t)
	s.write("split/a split/b split/c", "v")
	ids := must(s.SplitRegions(ctx, words("split/b split/c"), true, nil))(t)
	require.Len(t, ids, 2)
	for _, id := range ids {
		ok(t, s.WaitScatterRegionFinish(ctx, id, 30000))
	}
	eventually(t, func() bool {
		region := must(s.GetPDClient().GetRegion(ctx, b("split/b")))(t).Meta
		return string(region.StartKey) == "split/b" && string(region.EndKey) == "split/c"
	})
	equal(t, "split/b", must(s.GetPDClient().GetPrevRegion(ctx, b("split/c")))(t).Meta.StartKey)
	equal(t, "split/a=v split/b=v split/c=v", s.scan("split"))
}

func TestPDGlobalConfig(t *testing.T) {
	c := txnClient(t).GetPDClient()
	ok(t, c.StoreGlobalConfig(ctx, "", []pd.GlobalConfigItem{{Name: "a", Value: "1"}, {Name: "b", PayLoad: b("2")}}))
	load := func(names ...string) string {
		items, _, err := c.LoadGlobalConfig(ctx, names, "")
		ok(t, err)
		require.Len(t, items, 1)
		return items[0].Value
	}
	equal(t, "1", load("a"))
	ok(t, c.StoreGlobalConfig(ctx, "", []pd.GlobalConfigItem{{Name: "a", EventType: pdpb.EventType_DELETE}}))
	equal(t, "2", load())
}

func TestV2Keyspaces(t *testing.T) {
	require.Error(t, errorOf(txnClient(t).GetPDClient().LoadKeyspace(ctx, "other")))
	act(t, "keyspace other")
	act(t, "json PUT /v1/kv/keys/space default")
	s := txnClient(t, txnkv.WithKeyspace("other"))
	s.write("space", "other")
	ok(t, rawClient(t, rawkv.WithKeyspace("other")).Put(ctx, b("space"), b("raw")))
	equal(t, "space=other", s.rows(s.snapshot().Iter(nil, nil)))
	equal(t, "default", act(t, "value kv space"))
	equal(t, "", act(t, "value raw space"))
}

// ../clusters/tls.sh lets ann write kv:shop/ and read raw:prices/.
func TestTLSRestrictedUser(t *testing.T) {
	ann := config.NewSecurity(os.Getenv("TROUPE_CERTS")+"/ca.crt", "ann/client.crt", "ann/client.key", nil)
	defer config.UpdateGlobal(func(c *config.Config) { c.Security = ann })()
	forbidden := func(err error) { require.ErrorContains(t, err, "PREFIX_FORBIDDEN") }
	act(t, "json PUT /v1/kv/keys/bank/a secret")
	act(t, "json PUT /v1/raw/keys/prices/a 5")

	s := txnClient(t)
	s.write("shop/a shop/b", "v")
	equal(t, "shop/a=v shop/b=v", s.scan("shop"))
	forbidden(errorOf(s.snapshot().Get(ctx, b("bank/a"))))
	forbidden(errorOf(s.snapshot().BatchGet(ctx, words("shop/a bank/a"))))
	forbidden(errorOf(s.snapshot().Iter(nil, nil)))
	forbidden(s.begin("shop/a bank/a", "stolen").Commit(ctx))
	require.Error(t, s.UnsafeDestroyRange(ctx, b("bank/"), b("bank0")))
	require.Error(t, errorOf(s.GetPDClient().UpdateGCSafePoint(ctx, s.now())))
	equal(t, "secret", act(t, "value kv bank/a"))

	raw := rawClient(t, rawkv.WithSecurity(ann))
	forbidden(raw.Put(ctx, b("prices/a"), b("0")))
	forbidden(errorOf(raw.Get(ctx, b("wages/a"))))
	equal(t, "5", must(raw.Get(ctx, b("prices/a")))(t))
}
