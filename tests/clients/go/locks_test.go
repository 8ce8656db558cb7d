package clients

import (
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	tikverr "github.com/tikv/client-go/v2/error"
	"github.com/tikv/client-go/v2/kv"
	"github.com/tikv/client-go/v2/tikv"
	"github.com/tikv/client-go/v2/txnkv"
	"github.com/tikv/client-go/v2/txnkv/transaction"
)

// committer sets the keys to "new" one step at a time. The first key is the primary.
func (s store) committer(keys string, ttl time.Duration) transaction.CommitterProbe {
	c := must(transaction.TxnProbe{KVTxn: s.begin(keys, "new")}.NewCommitter(1))(s.t)
	c.SetPrimaryKey(words(keys)[0])
	c.SetLockTTL(uint64(ttl.Milliseconds()))
	c.SetMaxCommitTS(math.MaxInt64)
	return c
}

func (s store) commitPrimary(c transaction.CommitterProbe) {
	c.SetCommitTS(s.now())
	ok(s.t, c.CommitMutations(ctx))
}

func TestTxnAbandonedLocks(t *testing.T) {
	outcomes := map[string]string{"prewritten": "old", "committed": "new", "async": "new", "async-partial": "old"}
	for stage, want := range outcomes {
		for _, reader := range []string{"get", "batch", "scan", "json"} {
			t.Run(stage+"-"+reader, func(t *testing.T) {
				s, p := txnClient(t), "left-"+stage+"-"+reader
				keys := p + "/a " + p + "/b " + p + "/c"
				act(t, "split kv "+p+"/b")
				s.write(keys, "old")
				c := s.committer(keys, 300*time.Millisecond)
				if strings.HasPrefix(stage, "async") {
					c.SetUseAsyncCommit()
				}
				prewritten := words(keys)
				if stage == "async-partial" {
					prewritten = prewritten[:2]
				}
				ok(t, c.PrewriteMutations(ctx, c.MutationsOfKeys(prewritten)))
				if stage == "committed" {
					s.commitPrimary(c)
				}
				c.CloseTTLManager()

				switch reader {
				case "get":
					equal(t, want, s.get(s.snapshot(), p+"/b"))
				case "batch":
					equal(t, want, must(s.snapshot().BatchGet(ctx, words(keys)))(t)[p+"/b"].Value)
				case "json":
					equal(t, want, act(t, "value kv "+p+"/b"))
				}
				equal(t, 3, strings.Count(s.scan(p), "="+want))
				s.write(keys, "next")
			})
		}
	}
}

func TestTxnReadersPassALiveLock(t *testing.T) {
	s := txnClient(t)
	s.write("live/a", "old")
	c := s.committer("live/a", time.Minute)
	ok(t, c.PrewriteAllMutations(ctx))
	probe := tikv.StoreProbe{KVStore: s.KVStore}
	equal(t, 90000, must(probe.SendTxnHeartbeat(ctx, b("live/a"), c.GetStartTS(), 90000))(t))
	c.SetCommitTS(s.now())
	read := s.now()
	equal(t, "old", s.get(s.GetSnapshot(read), "live/a"))
	ok(t, c.CommitMutations(ctx))
	require.Greater(t, c.GetCommitTS(), read)
	equal(t, "live/a=new", s.scan("live"))
}

func TestTxnPrewriteRepeatedAfterCommit(t *testing.T) {
	s := txnClient(t)
	c := s.committer("repeat/a", time.Minute)
	ok(t, c.PrewriteAllMutations(ctx))
	s.commitPrimary(c)
	ok(t, c.PrewriteAllMutations(ctx))
	equal(t, 0, s.locks("repeat"))
}

func TestTxnPessimistic(t *testing.T) {
	s := txnClient(t)
	s.write("lock/a", "old")
	holder, other, lock := s.pessimistic(""), s.pessimistic(""), s.wait(1000)
	lock.InitReturnValues(2)
	ok(t, holder.LockKeys(ctx, lock, words("lock/a lock/b")...))
	equal(t, "old", lock.Values["lock/a"].Value)
	require.False(t, lock.Values["lock/b"].Exists)
	require.ErrorIs(t, other.LockKeys(ctx, s.wait(kv.LockNoWait), b("lock/a")), tikverr.ErrLockAcquireFailAndNoWaitSet)
	require.ErrorIs(t, other.LockKeys(ctx, s.wait(100), b("lock/a")), tikverr.ErrLockWaitTimeout)
	outdated := s.wait(5000)
	ok(t, holder.Set(b("lock/a"), b("new")))
	ok(t, holder.Commit(ctx))
	require.ErrorAs(t, other.LockKeys(ctx, outdated, b("lock/a")), new(*tikverr.ErrWriteConflict))
	ok(t, other.LockKeys(ctx, s.wait(5000), b("lock/a")))
	ok(t, other.Rollback())
	equal(t, "lock/a=new", s.scan("lock"))
	equal(t, 0, s.locks("lock"))
}

func TestTxnSharedLockBlocksWriters(t *testing.T) {
	s := txnClient(t)
	s.write("share/b", "v")
	holder, other, lock := s.pessimistic("share/a"), s.pessimistic(""), s.wait(1000)
	lock.InShareMode = true
	ok(t, holder.LockKeys(ctx, lock, b("share/b")))
	require.ErrorIs(t, other.LockKeys(ctx, s.wait(100), b("share/b")), tikverr.ErrLockWaitTimeout)
	ok(t, holder.Commit(ctx))
	ok(t, other.LockKeys(ctx, s.wait(5000), b("share/b")))
	ok(t, other.Rollback())
	equal(t, "share/b=v", s.scan("share"))
}

func TestTxnFairLocking(t *testing.T) {
	s := txnClient(t)
	holder, waiter, lock := s.pessimistic("fair/a"), s.pessimistic(""), s.wait(30000)
	lock.InitReturnValues(1)
	waiter.StartAggressiveLocking()
	done := make(chan error, 1)
	go func() { done <- waiter.LockKeys(ctx, lock, b("fair/a")) }()
	eventually(t, func() bool { return strings.Contains(act(t, "json GET /v1/deadlocks"), "fair/a") })
	ok(t, holder.Set(b("fair/a"), b("first")))
	ok(t, holder.Commit(ctx))
	ok(t, <-done)
	equal(t, transaction.TxnProbe{KVTxn: holder}.GetCommitTS(), lock.MaxLockedWithConflictTS)
	equal(t, "first", lock.Values["fair/a"].Value)

	waiter.RetryAggressiveLocking(ctx)
	ok(t, waiter.LockKeys(ctx, s.wait(1000), b("fair/a")))
	waiter.DoneAggressiveLocking(ctx)
	ok(t, waiter.Set(b("fair/a"), b("second")))
	ok(t, waiter.Commit(ctx))
	equal(t, "fair/a=second", s.scan("fair"))
}

func TestTxnDeadlock(t *testing.T) {
	s := txnClient(t)
	act(t, "split kv dead/b")
	done := make(chan error, 2)
	for key, txn := range map[string]*txnkv.KVTxn{"dead/b": s.pessimistic("dead/a"), "dead/a": s.pessimistic("dead/b")} {
		lock := s.wait(10000)
		go func() { done <- errors.Join(txn.LockKeys(ctx, lock, b(key)), txn.Rollback()) }()
	}
	require.ErrorAs(t, errors.Join(<-done, <-done), new(*tikverr.ErrDeadlock))
}

func TestTxnMeetsJSONLock(t *testing.T) {
	s := txnClient(t)
	holder := act(t, "hold held/a json")
	equal(t, "", s.scan("held"))
	require.ErrorContains(t, s.pessimistic("").LockKeys(ctx, s.wait(1500), b("held/a")), "write conflict")
	act(t, "json POST "+holder+"/commit")
	equal(t, "held/a=json", s.scan("held"))
}

func TestGC(t *testing.T) {
	s := txnClient(t)
	s.write("gc/a gc/c", "old")
	old := s.now()
	committed := s.committer("gc/a gc/b", time.Minute)
	ok(t, committed.PrewriteAllMutations(ctx))
	s.commitPrimary(committed)
	ok(t, s.committer("gc/c", time.Minute).PrewriteAllMutations(ctx))
	equal(t, 2, s.locks("gc"))
	equal(t, "old", s.get(s.GetSnapshot(old), "gc/a"))

	safePoint := s.now()
	equal(t, safePoint, must(s.GC(ctx, safePoint))(t))
	equal(t, 0, s.locks("gc"))
	eventually(t, func() bool { return errorOf(s.GetSnapshot(old).Get(ctx, b("gc/a"))) != nil })
	require.NotErrorIs(t, errorOf(s.GetSnapshot(old).Get(ctx, b("gc/a"))), tikverr.ErrNotExist)
	equal(t, "gc/a=new gc/b=new gc/c=old", s.scan("gc"))
}

func TestTxnSharedLocks(t *testing.T) {
	s := txnClient(t)
	s.write("shared/parent", "old")
	var children []*txnkv.KVTxn
	for _, child := range []string{"shared/a", "shared/b"} {
		txn, lock := s.pessimistic(child), s.wait(kv.LockNoWait)
		lock.InShareMode = true
		ok(t, txn.LockKeys(ctx, lock, b("shared/parent")))
		ok(t, txn.Set(b(child), b("child")))
		children = append(children, txn)
	}
	writer := s.pessimistic("shared/writer")
	for _, txn := range children {
		require.Error(t, writer.LockKeys(ctx, s.wait(kv.LockNoWait), b("shared/parent")))
		ok(t, txn.Commit(ctx))
	}
	// The children commit their secondaries in the background.
	eventually(t, func() bool { return writer.LockKeys(ctx, s.wait(1000), b("shared/parent")) == nil })
	ok(t, writer.Delete(b("shared/parent")))
	ok(t, writer.Commit(ctx))
	equal(t, 2, strings.Count(s.scan("shared"), "="))
}
