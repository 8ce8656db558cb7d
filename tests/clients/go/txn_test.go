package clients

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/pingcap/kvproto/pkg/kvrpcpb"
	"github.com/stretchr/testify/require"
	tikverr "github.com/tikv/client-go/v2/error"
	"github.com/tikv/client-go/v2/kv"
	"github.com/tikv/client-go/v2/oracle"
	"github.com/tikv/client-go/v2/tikv"
	"github.com/tikv/client-go/v2/tikvrpc"
	"github.com/tikv/client-go/v2/txnkv/transaction"
	"github.com/tikv/client-go/v2/txnkv/txnsnapshot"
)

func TestTxnCommitProtocols(t *testing.T) {
	s := txnClient(t)
	act(t, "split kv 2pc/b async/b")
	for _, name := range []string{"2pc", "async", "1pc"} {
		keys := name + "/a " + name + "/b"
		s.write(keys, "old")
		txn := transaction.TxnProbe{KVTxn: s.begin(keys, "new")}
		txn.SetEnableAsyncCommit(name == "async")
		txn.SetEnable1PC(name == "1pc")
		before := s.snapshot()
		ok(t, txn.Commit(ctx))
		equal(t, name == "async", txn.IsAsyncCommit())
		equal(t, name == "1pc", txn.GetCommitter().IsOnePC())
		equal(t, "old", s.get(before, name+"/b"))
		equal(t, "new", act(t, "value kv "+name+"/b"))
		equal(t, name+"/a=new "+name+"/b=new", s.scan(name))
	}
}

func TestTxnReturnCommitTS(t *testing.T) {
	s := txnClient(t)
	txn := transaction.TxnProbe{KVTxn: s.begin("version", "v")}
	ok(t, txn.Commit(ctx))
	want := kv.NewValueEntry(b("v"), txn.GetCommitTS())
	equal(t, want, must(s.snapshot().Get(ctx, b("version"), kv.WithReturnCommitTS()))(t))
	equal(t, want, must(s.snapshot().BatchGet(ctx, words("version"), kv.WithReturnCommitTS()))(t)["version"])
}

func TestTxnConflicts(t *testing.T) {
	s := txnClient(t)
	loser := s.begin("conflict/a", "loser")
	s.write("conflict/a", "winner")
	require.ErrorAs(t, loser.Commit(ctx), new(*tikverr.ErrWriteConflict))
	txn := must(s.Begin())(t)
	ok(t, txn.GetMemBuffer().SetWithFlags(b("conflict/a"), b("again"), kv.SetPresumeKeyNotExists))
	require.ErrorAs(t, txn.Commit(ctx), new(*tikverr.ErrKeyExist))
	equal(t, "conflict/a=winner", s.scan("conflict"))
}

func TestTxnAssertions(t *testing.T) {
	s := txnClient(t)
	for _, level := range []kvrpcpb.AssertionLevel{kvrpcpb.AssertionLevel_Fast, kvrpcpb.AssertionLevel_Strict} {
		commit := func(assertion kv.FlagsOp) error {
			txn := must(s.Begin())(t)
			txn.SetAssertionLevel(level)
			ok(t, txn.GetMemBuffer().SetWithFlags(b("assert/"+level.String()), b("v"), assertion))
			return txn.Commit(ctx)
		}
		require.ErrorAs(t, commit(kv.SetAssertExist), new(*tikverr.ErrAssertionFailed))
		ok(t, commit(kv.SetAssertNotExist))
		ok(t, commit(kv.SetAssertExist))
		require.ErrorAs(t, commit(kv.SetAssertNotExist), new(*tikverr.ErrAssertionFailed))
	}
}

func TestTxnRanges(t *testing.T) {
	s := txnClient(t)
	s.write("r/1 r/2 r/3 r/4 r/5", "v")
	sample := s.snapshot()
	sample.SetSampleStep(2)
	equal(t, "r/1=v r/3=v r/5=v", s.rows(sample.Iter(under("r"))))
	act(t, "split kv r/4")
	paged := s.snapshot()
	paged.SetScanBatchSize(2)
	equal(t, "r/1=v r/2=v r/3=v r/4=v r/5=v", s.rows(paged.Iter(under("r"))))
	equal(t, "r/4=v r/3=v r/2=v r/1=v", s.rows(paged.IterReverse(b("r/5"), b("r/1"))))
	require.Len(t, must(paged.BatchGet(ctx, words("r/1 r/5 r/9")))(t), 2)
	must(s.DeleteRange(ctx, b("r/3"), b("r/5"), 1))(t)
	ok(t, s.UnsafeDestroyRange(ctx, b("r/1"), b("r/2")))
	equal(t, "r/2=v r/5=v", s.scan("r"))
}

func TestTxnLargeScan(t *testing.T) {
	s := txnClient(t)
	for i := range 24 {
		s.write(fmt.Sprint("large/", i), strings.Repeat("v", 1<<20))
	}
	equal(t, 24, strings.Count(s.scan("large"), "="))
	equal(t, 24, strings.Count(s.rows(s.snapshot().IterReverse(b("large0"), b("large/"))), "="))
}

func TestTxnReadCommitted(t *testing.T) {
	s := txnClient(t)
	s.write("rc/a rc/b", "old")
	checked := s.snapshot()
	checked.SetIsolationLevel(txnsnapshot.RCCheckTS)
	s.write("rc/a", "committed")
	equal(t, "old", s.get(checked, "rc/b"))
	require.ErrorAs(t, errorOf(checked.Get(ctx, b("rc/a"))), new(*tikverr.ErrWriteConflict))

	// Under snapshot isolation, a read would wait for this async-commit lock.
	writer := s.committer("rc/a", time.Minute)
	writer.SetUseAsyncCommit()
	ok(t, writer.PrewriteAllMutations(ctx))
	committed := s.snapshot()
	committed.SetIsolationLevel(txnsnapshot.RC)
	equal(t, "committed", s.get(committed, "rc/a"))
	ok(t, writer.CleanupMutations(ctx))
}

// send sends one request to the leader of the key's Region or to a follower. It never retries.
func (s store) send(key string, toLeader bool, request *tikvrpc.Request) any {
	region := must(s.GetPDClient().GetRegion(ctx, b(key)))(s.t)
	for _, peer := range region.Meta.Peers {
		if (peer.Id == region.Leader.GetId()) == toLeader {
			ok(s.t, tikvrpc.SetContext(request, region.Meta, peer))
			address := must(s.GetPDClient().GetStore(ctx, peer.StoreId))(s.t).Address
			return must(s.GetTiKVClient().SendRequest(ctx, address, request, 10*time.Second))(s.t).Resp
		}
	}
	s.t.Fatal("no suitable peer in", region)
	return nil
}

func TestTxnFutureReadsDoNotDelayCommits(t *testing.T) {
	s := txnClient(t)
	s.write("max/a", "old")
	equal(t, "old", s.get(s.GetSnapshot(math.MaxUint64), "max/a"))
	equal(t, "max/a=old", s.rows(s.GetSnapshot(math.MaxUint64).Iter(under("max"))))
	get := &kvrpcpb.GetRequest{Key: b("max/a"), Version: oracle.GoTimeToTS(time.Now().Add(24 * time.Hour))}
	response := s.send("max/a", true, tikvrpc.NewRequest(tikvrpc.CmdGet, get)).(*kvrpcpb.GetResponse)
	require.True(t, response.Error != nil || response.RegionError != nil, response)

	txn := transaction.TxnProbe{KVTxn: s.begin("max/a", "new")}
	txn.SetEnable1PC(true)
	ok(t, txn.Commit(ctx))
	require.True(t, txn.GetCommitter().IsOnePC())
	equal(t, "max/a=new", s.scan("max"))
}

func TestTxnReplicaAndStaleReads(t *testing.T) {
	s := txnClient(t)
	s.write("replica", "old")
	old := s.now()
	s.write("replica", "new")
	follower, stale := s.snapshot(), s.GetSnapshot(old)
	follower.SetReplicaRead(kv.ReplicaReadFollower)
	stale.SetIsStalenessReadOnly(true)
	equal(t, "new", s.get(follower, "replica"))
	equal(t, "old", s.get(stale, "replica"))

	// The client falls back to the leader, so also ask a follower directly.
	ask := func(ts uint64, mode kvrpcpb.Context) *kvrpcpb.GetResponse {
		request := tikvrpc.NewRequest(tikvrpc.CmdGet, &kvrpcpb.GetRequest{Key: b("replica"), Version: ts}, mode)
		return s.send("replica", false, request).(*kvrpcpb.GetResponse)
	}
	equal(t, "new", ask(s.now(), kvrpcpb.Context{ReplicaRead: true}).Value)
	eventually(t, func() bool { return ask(old, kvrpcpb.Context{StaleRead: true}).RegionError == nil })
	equal(t, "old", ask(old, kvrpcpb.Context{StaleRead: true}).Value)
}

// This client does not add the keyspace prefix to Flush, so it pipelines only in V1.
func TestV1Pipelined(t *testing.T) {
	s := txnClient(t)
	act(t, "split kv pipe/b")
	flush := func(txn *transaction.KVTxn, keys, value string) {
		for _, key := range words(keys) {
			ok(t, txn.Set(key, b(value)))
		}
		require.True(t, must(txn.GetMemBuffer().Flush(true))(t))
		ok(t, txn.GetMemBuffer().FlushWait())
	}
	txn := must(s.Begin(tikv.WithPipelinedMemDB()))(t)
	flush(txn, "pipe/a pipe/b", "1")
	flush(txn, "pipe/b pipe/c", "2")
	equal(t, 3, s.locks("pipe"))
	equal(t, "1", s.get(txn, "pipe/a"))
	equal(t, "2", s.get(txn, "pipe/b"))
	equal(t, "", s.scan("pipe"))
	ok(t, txn.Commit(ctx))

	txn = must(s.Begin(tikv.WithPipelinedMemDB()))(t)
	flush(txn, "pipe/a pipe/d", "3")
	ok(t, txn.Rollback())
	equal(t, "pipe/a=1 pipe/b=2 pipe/c=2", s.scan("pipe"))
	eventually(t, func() bool { return s.locks("pipe") == 0 })
}

func TestV2IndexedPrefixIsRefused(t *testing.T) {
	s := txnClient(t)
	act(t, `json PUT /v1/indexes/by-day {"prefix":"order/","fields":["json.day"]}`)
	defer act(t, "json DELETE /v1/indexes/by-day")
	eventually(t, func() bool { return strings.Contains(act(t, "json GET /v1/indexes/by-day"), `"ready"`) })
	require.ErrorContains(t, s.begin("order/1", `{"day":1}`).Commit(ctx), "NOT_SUPPORTED")
}
