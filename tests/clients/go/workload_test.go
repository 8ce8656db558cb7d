package clients

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pingcap/log"
	"github.com/stretchr/testify/assert"
	"github.com/tikv/client-go/v2/kv"
	"github.com/tikv/client-go/v2/oracle"
)

// underFaults calls write with unique keys from several goroutines, and returns the acknowledged keys.
func underFaults(t *testing.T, space string, write func(key b) error) (acknowledged []b) {
	progress := must(os.Create(space + ".progress"))(t)
	defer progress.Close()
	var (
		workers sync.WaitGroup
		mutex   sync.Mutex
		stop    atomic.Bool
	)
	defer workers.Wait()
	defer stop.Store(true)
	for worker := range 4 {
		workers.Go(func() {
			for i := 0; !stop.Load(); i++ {
				key := fmt.Appendf(nil, "bank/%d/%s-%d-%d", i%10, t.Name(), worker, i)
				if err := write(key); err != nil {
					log.Warn("workload: " + err.Error())
					time.Sleep(10 * time.Millisecond)
					continue
				}
				mutex.Lock()
				acknowledged = append(acknowledged, key)
				progress.WriteString(".")
				mutex.Unlock()
			}
		})
	}
	act(t, "faults "+space+" bank/")
	return
}

func TestRawFaults(t *testing.T) {
	c := rawClient(t)
	keys := underFaults(t, "raw", func(key b) error { return c.Put(ctx, key, key) })
	equal(t, keys, must(c.BatchGet(ctx, keys))(t))
}

const accounts = "bank/0 bank/1 bank/2 bank/3 bank/4 bank/5 bank/6 bank/7 bank/8 bank/9"

// history is longer than a lock's time to live, so that readers resolve locks too.
const history = 4 * time.Second

// transfer checks the total, then moves 1 between two accounts with a random commit protocol.
func (s store) transfer(receipt b) error {
	txn, err := s.Begin()
	if err != nil {
		return err
	}
	defer txn.Rollback()
	txn.SetPessimistic(rand.N(2) == 0)
	txn.SetEnableAsyncCommit(rand.N(2) == 0)
	txn.SetEnable1PC(rand.N(2) == 0)
	keys := words(accounts)
	rand.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })
	rows, err := txn.BatchGet(ctx, words(accounts))
	if err != nil {
		return err
	}
	balances, total := make([]int, len(keys)), 0
	for i, key := range keys {
		balances[i], err = strconv.Atoi(string(rows[string(key)].Value))
		assert.NoError(s.t, err)
		total += balances[i]
	}
	assert.Equal(s.t, 1000, total, "at %d", txn.StartTS())
	if txn.IsPessimistic() {
		if err := txn.LockKeys(ctx, kv.NewLockCtx(txn.StartTS(), 1000, time.Now()), keys[0], keys[1], receipt); err != nil {
			return err
		}
	}
	assert.NoError(s.t, txn.Set(keys[0], fmt.Append(nil, balances[0]-1)))
	assert.NoError(s.t, txn.Set(keys[1], fmt.Append(nil, balances[1]+1)))
	assert.NoError(s.t, txn.Set(receipt, b("paid")))
	return txn.Commit(ctx)
}

func (s store) audit(t *testing.T, receipts []b) {
	equal(t, len(receipts), len(must(s.snapshot().BatchGet(ctx, receipts))(t)))
	eventually(t, func() bool { return s.transfer(b("bank/last")) == nil })
}

// Without garbage collection, readers and writers must resolve every abandoned lock.
func TestTxnFaults(t *testing.T) {
	s := txnClient(t)
	s.write(accounts, "100")
	s.audit(t, underFaults(t, "kv", s.transfer))
}

// collectGarbage keeps the safe point close behind the clock, so that it overtakes the transactions
// that a fault has delayed. It runs until stop is called.
func (s store) collectGarbage() (stop func()) {
	var collector sync.WaitGroup
	running, cancel := context.WithCancel(ctx)
	collector.Go(func() {
		for running.Err() == nil {
			if _, err := s.GC(running, oracle.GoTimeToTS(time.Now().Add(-history))); err != nil {
				log.Warn("GC: " + err.Error())
			}
			time.Sleep(200 * time.Millisecond)
		}
	})
	return func() { cancel(); collector.Wait() }
}

func TestGCAndTxnFaults(t *testing.T) {
	s := txnClient(t)
	s.write(accounts, "100")
	stop := s.collectGarbage()
	defer stop()
	// TestTxnFaults has already made the usual splits.
	var hasSplit atomic.Bool
	receipts := underFaults(t, "kv", func(receipt b) error {
		if !hasSplit.Swap(true) {
			act(t, "split kv bank/1 bank/8")
		}
		return s.transfer(receipt)
	})
	act(t, fmt.Sprint("collected ", s.now()))
	stop()
	s.audit(t, receipts)
}
