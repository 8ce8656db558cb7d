package clients

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// etcdClient connects to one node. Without a deadline, the client would retry forever.
func etcdClient(t *testing.T, node int) (*etcd.Client, context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	client := must(etcd.New(etcd.Config{Endpoints: endpoints[node : node+1], Context: ctx}))(t)
	t.Cleanup(func() { client.Close(); cancel() })
	return client, ctx
}

func expectEvents(t *testing.T, watch etcd.WatchChan, want ...string) {
	var got []string
	for response := range watch {
		ok(t, response.Err())
		for _, event := range response.Events {
			got = append(got, fmt.Sprintf("%s %s=%s", event.Type, event.Kv.Key, event.Kv.Value))
		}
		if len(got) >= len(want) {
			break
		}
	}
	equal(t, want, got)
}

func TestEtcdMembers(t *testing.T) {
	c, ctx := etcdClient(t, 0)
	var ids []uint64
	for _, member := range must(c.MemberList(ctx))(t).Members {
		ids = append(ids, member.ID)
	}
	require.Len(t, ids, 3)
	require.Contains(t, ids, must(c.Status(ctx, endpoints[1]))(t).Leader)
}

func TestEtcdKV(t *testing.T) {
	c, ctx := etcdClient(t, 1)
	created := must(c.Put(ctx, "/kv/a", "1"))(t).Header.Revision
	update := must(c.Put(ctx, "/kv/a", "2", etcd.WithPrevKV()))(t)
	equal(t, "1", update.PrevKv.Value)
	require.Greater(t, update.Header.Revision, created)
	row := must(c.Get(ctx, "/kv/a"))(t).Kvs[0]
	equal(t, []int64{created, update.Header.Revision, 2}, []int64{row.CreateRevision, row.ModRevision, row.Version})

	swap := func() *etcd.TxnResponse {
		return must(c.Txn(ctx).If(etcd.Compare(etcd.ModRevision("/kv/a"), "=", row.ModRevision)).
			Then(etcd.OpPut("/kv/a", "3"), etcd.OpPut("/kv/b", "3")).Else(etcd.OpGet("/kv/a")).Commit())(t)
	}
	require.True(t, swap().Succeeded)
	equal(t, "3", swap().Responses[0].GetResponseRange().Kvs[0].Value)
	page := must(c.Get(ctx, "/kv/", etcd.WithLastKey()...))(t)
	equal(t, []any{"/kv/b", int64(2), true}, []any{string(page.Kvs[0].Key), page.Count, page.More})
	equal(t, 2, must(c.Delete(ctx, "/kv/", etcd.WithPrefix()))(t).Deleted)
	require.Empty(t, must(c.Get(ctx, "/kv/a"))(t).Kvs)
}

func TestEtcdWatch(t *testing.T) {
	c, ctx := etcdClient(t, 0)
	other, _ := etcdClient(t, 2)
	first := must(c.Put(ctx, "/watch/a", "1"))(t).Header.Revision
	must(c.Put(ctx, "/watch/a", "2"))(t)
	watch := other.Watch(ctx, "/watch/", etcd.WithPrefix(), etcd.WithRev(first))
	expectEvents(t, watch, "PUT /watch/a=1", "PUT /watch/a=2")
	must(c.Put(ctx, "/unwatched", "3"))(t)
	must(c.Delete(ctx, "/watch/a"))(t)
	expectEvents(t, watch, "DELETE /watch/a=")
}

func TestEtcdLease(t *testing.T) {
	c, ctx := etcdClient(t, 2)
	kept := must(c.Grant(ctx, 3))(t).ID
	must(c.KeepAlive(ctx, kept))(t)
	dropped := must(c.Grant(ctx, 4))(t).ID
	must(c.Put(ctx, "/lease/kept", "v", etcd.WithLease(kept)))(t)
	last := must(c.Put(ctx, "/lease/dropped", "v", etcd.WithLease(dropped)))(t).Header.Revision
	watch := c.Watch(ctx, "/lease/", etcd.WithPrefix(), etcd.WithRev(last+1))
	expectEvents(t, watch, "DELETE /lease/dropped=")
	equal(t, words("/lease/kept"), must(c.TimeToLive(ctx, kept, etcd.WithAttachedKeys()))(t).Keys)
	must(c.Revoke(ctx, kept))(t)
	expectEvents(t, watch, "DELETE /lease/kept=")
	require.ErrorIs(t, errorOf(c.Put(ctx, "/lease/late", "v", etcd.WithLease(kept))), rpctypes.ErrLeaseNotFound)
}

func TestEtcdElection(t *testing.T) {
	c, ctx := etcdClient(t, 0)
	other, _ := etcdClient(t, 1)
	session := must(concurrency.NewSession(c))(t)
	ok(t, concurrency.NewElection(session, "/owner").Campaign(ctx, "first"))
	second := concurrency.NewElection(must(concurrency.NewSession(other))(t), "/owner")
	won := make(chan error, 1)
	go func() { won <- second.Campaign(ctx, "second") }()
	eventually(t, func() bool { return must(c.Get(ctx, "/owner/", etcd.WithPrefix()))(t).Count == 2 })
	equal(t, "first", must(second.Leader(ctx))(t).Kvs[0].Value)
	require.Empty(t, won)
	ok(t, session.Close())
	ok(t, <-won)
	equal(t, "second", must(second.Leader(ctx))(t).Kvs[0].Value)
}
