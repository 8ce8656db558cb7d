// Tests Troupe with client-go. The start of a test's name selects its clusters: see ../clusters/lib.sh.
package clients

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/pingcap/kvproto/pkg/kvrpcpb"
	"github.com/pingcap/log"
	"github.com/stretchr/testify/require"
	"github.com/tikv/client-go/v2/kv"
	"github.com/tikv/client-go/v2/rawkv"
	"github.com/tikv/client-go/v2/tikv"
	"github.com/tikv/client-go/v2/txnkv"
)

var (
	ctx       = context.Background()
	endpoints = strings.Split(os.Getenv("TROUPE_PD"), ",")
	ok        = require.NoError
	equal     = require.EqualValues
)

type b = []byte

func TestMain(m *testing.M) {
	if os.Getenv("CANDIDATE") != "" {
		fmt.Println(campaign())
		return
	}
	logger, settings, err := log.InitLogger(&log.Config{File: log.FileLogConfig{Filename: "client.log"}})
	if err != nil {
		panic(err)
	}
	log.ReplaceGlobals(logger, settings)
	m.Run()
}

// must(f())(t) returns the value of f, or fails the test with its error.
func must[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		ok(t, err)
		return value
	}
}

func errorOf[T any](_ T, err error) error { return err }

func words(text string) (list []b) {
	for _, word := range strings.Fields(text) {
		list = append(list, b(word))
	}
	return list
}

// act runs tests/clients/act.
func act(t *testing.T, arguments string) string {
	output, err := exec.Command(os.Getenv("TROUPE_ACT"), strings.Fields(arguments)...).CombinedOutput()
	ok(t, err, string(output))
	return string(output)
}

func eventually(t *testing.T, condition func() bool) {
	for start := time.Now(); !condition(); time.Sleep(50 * time.Millisecond) {
		require.Less(t, time.Since(start), 40*time.Second, "timed out")
	}
}

func apiVersion() kvrpcpb.APIVersion {
	if strings.HasPrefix(os.Getenv("TIKV_API"), "v1-") {
		return kvrpcpb.APIVersion_V1
	}
	return kvrpcpb.APIVersion_V2
}

func rawClient(t *testing.T, options ...rawkv.ClientOpt) *rawkv.Client {
	options = append(options, rawkv.WithAPIVersion(apiVersion()))
	client := must(rawkv.NewClientWithOpts(ctx, endpoints, options...))(t)
	t.Cleanup(func() { client.Close() })
	return client
}

// store is a transactional client whose helpers fail the test on any error.
type store struct {
	*txnkv.Client
	t *testing.T
}

func txnClient(t *testing.T, options ...txnkv.ClientOpt) store {
	options = append(options, txnkv.WithAPIVersion(apiVersion()))
	client := must(txnkv.NewClient(endpoints, options...))(t)
	t.Cleanup(func() { client.Close() })
	return store{client, t}
}

func (s store) now() uint64                 { return must(s.GetTimestamp(ctx))(s.t) }
func (s store) snapshot() *txnkv.KVSnapshot { return s.GetSnapshot(s.now()) }
func (s store) write(keys, value string)    { ok(s.t, s.begin(keys, value).Commit(ctx)) }

// begin starts a transaction that sets the space-separated keys to value.
func (s store) begin(keys, value string) *txnkv.KVTxn {
	txn := must(s.Begin())(s.t)
	for _, key := range words(keys) {
		ok(s.t, txn.Set(key, b(value)))
	}
	return txn
}

// pessimistic starts a transaction that has locked the keys.
func (s store) pessimistic(keys string) *txnkv.KVTxn {
	txn := must(s.Begin())(s.t)
	txn.SetPessimistic(true)
	for _, key := range words(keys) {
		ok(s.t, txn.LockKeys(ctx, s.wait(5000), key))
	}
	return txn
}

func (s store) wait(ms int64) *kv.LockCtx { return kv.NewLockCtx(s.now(), ms, time.Now()) }

func (s store) get(from kv.Getter, key string) string {
	return string(must(from.Get(ctx, b(key)))(s.t).Value)
}

// rows drains an iterator into "key=value key=value".
func (s store) rows(iterator tikv.Iterator, err error) string {
	ok(s.t, err)
	var rows []string
	for ; iterator.Valid(); ok(s.t, iterator.Next()) {
		rows = append(rows, string(iterator.Key())+"="+string(iterator.Value()))
	}
	return strings.Join(rows, " ")
}

func under(prefix string) (start, end b)  { return b(prefix + "/"), b(prefix + "0") }
func (s store) scan(prefix string) string { return s.rows(s.snapshot().Iter(under(prefix))) }

// locks counts the locks under a prefix, as the JSON API lists them.
func (s store) locks(prefix string) int {
	return strings.Count(act(s.t, "json GET /v1/locks"), `"key":"`+prefix+"/")
}
