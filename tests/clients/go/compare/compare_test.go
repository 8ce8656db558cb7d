// Sends the same random tables and coprocessor requests to Troupe and to TiKV, and compares the answers.
//
// Troupe's Regions split and move meanwhile. Each of its responses covers certain keys, and TiKV is
// asked for exactly those. So nothing has to be merged, and even sums of floats must be equal.
package compare

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pingcap/kvproto/pkg/coprocessor"
	"github.com/pingcap/log"
	"github.com/stretchr/testify/require"
	"github.com/tikv/client-go/v2/kv"
	"github.com/tikv/client-go/v2/tikv"
	"github.com/tikv/client-go/v2/tikvrpc"
	"github.com/tikv/client-go/v2/txnkv"
)

const requestsPerTable = 250

var ctx = context.Background()

func TestMain(m *testing.M) {
	if os.Getenv("TIKV_PD") == "" {
		fmt.Println("skipped the comparison with TiKV: set TIKV_PD=host:port to the PD of a running TiKV")
		return
	}
	logger, settings, err := log.InitLogger(&log.Config{File: log.FileLogConfig{Filename: "client.log"}})
	if err != nil {
		panic(err)
	}
	log.ReplaceGlobals(logger, settings)
	m.Run()
}

func setting(name string, fallback int) int {
	if number, err := strconv.Atoi(os.Getenv(name)); err == nil {
		return number
	}
	return fallback
}

type server struct {
	*txnkv.Client
	t *testing.T
	// The snapshot with the last table that was loaded.
	ts      uint64
	retries int
}

func connect(t *testing.T, variable string) *server {
	client, err := txnkv.NewClient(strings.Split(os.Getenv(variable), ","))
	require.NoError(t, err)
	t.Cleanup(func() { client.Close() })
	return &server{Client: client, t: t}
}

// load replaces any table with the same id from an earlier run.
func (s *server) load(table *table) {
	txn, err := s.Begin()
	require.NoError(s.t, err)
	old, err := txn.Iter(table.prefix[:9], kv.PrefixNextKey(table.prefix[:9]))
	for ; err == nil && old.Valid(); err = old.Next() {
		require.NoError(s.t, txn.Delete(old.Key()))
	}
	require.NoError(s.t, err)
	for key, value := range table.pairs {
		require.NoError(s.t, txn.Set([]byte(key), value))
	}
	require.NoError(s.t, txn.Commit(ctx))
	s.ts, err = s.GetTimestamp(ctx)
	require.NoError(s.t, err)
}

// within returns the parts of ranges between start and end. An empty end has no limit.
func within(ranges []kv.KeyRange, start, end []byte) (parts []kv.KeyRange) {
	for _, it := range ranges {
		it.StartKey = slices.MaxFunc([][]byte{it.StartKey, start}, bytes.Compare)
		if len(end) > 0 {
			it.EndKey = slices.MinFunc([][]byte{it.EndKey, end}, bytes.Compare)
		}
		if bytes.Compare(it.StartKey, it.EndKey) < 0 {
			parts = append(parts, it)
		}
	}
	return parts
}

// How a request is sent.
type mode struct {
	pageRows uint64
	isStream bool
}

// run sends a request to each Region of ranges, as TiDB would, and passes on each response with the keys that it covers.
func (s *server) run(r request, ranges []kv.KeyRange, how mode, visit func(msg, []kv.KeyRange)) {
	backoff := tikv.NewBackoffer(ctx, 20000)
	for len(ranges) > 0 {
		region, err := s.GetRegionCache().LocateKey(backoff, ranges[0].StartKey)
		if r.isReverse {
			region, err = s.GetRegionCache().LocateEndKey(backoff, ranges[len(ranges)-1].EndKey)
		}
		require.NoError(s.t, err)
		for _, response := range s.send(backoff, r, region, within(ranges, region.StartKey, region.EndKey), how) {
			if response.OtherError != "" {
				s.t.Errorf("%s%s", r.text, response.OtherError)
			}
			if response.RegionError != nil || response.Locked != nil {
				s.retry(backoff, region, r.text+response.String())
				break
			}
			start, end := region.StartKey, region.EndKey
			if response.Range != nil {
				start, end = response.Range.Start, response.Range.End
			}
			visit(msg(response.Data), within(ranges, start, end))
			if r.isReverse && len(start) > 0 {
				ranges = within(ranges, nil, start)
			} else if !r.isReverse && len(end) > 0 {
				ranges = within(ranges, end, nil)
			} else {
				ranges = nil
			}
		}
	}
}

// retry has no locks to resolve: they belong to the commit of a table, which is still finishing.
func (s *server) retry(backoff *tikv.Backoffer, region *tikv.KeyLocation, why string) {
	s.retries++
	s.GetRegionCache().InvalidateCachedRegion(region.Region)
	require.NoError(s.t, backoff.Backoff(tikv.BoRegionMiss(), errors.New(why)), why)
}

func (s *server) send(backoff *tikv.Backoffer, r request, region *tikv.KeyLocation, ranges []kv.KeyRange, how mode) []*coprocessor.Response {
	body := &coprocessor.Request{Tp: r.kind, Data: r.data, StartTs: s.ts, PagingSize: how.pageRows}
	for _, it := range ranges {
		body.Ranges = append(body.Ranges, &coprocessor.KeyRange{Start: it.StartKey, End: it.EndKey})
	}
	command := map[bool]tikvrpc.CmdType{true: tikvrpc.CmdCopStream, false: tikvrpc.CmdCop}[how.isStream]
	reply, err := s.SendReq(backoff, tikvrpc.NewRequest(command, body), region.Region, 20*time.Second)
	require.NoError(s.t, err, r.text)
	stream, isStream := reply.Resp.(*tikvrpc.CopStreamResponse)
	if !isStream {
		return []*coprocessor.Response{reply.Resp.(*coprocessor.Response)}
	}
	responses := []*coprocessor.Response{stream.Response}
	for stream.Tikv_CoprocessorStreamClient != nil {
		response, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			stream.Close()
			break
		}
		require.NoError(s.t, err)
		responses = append(responses, response)
	}
	return responses
}

// ask returns the only response for ranges.
func (s *server) ask(r request, ranges []kv.KeyRange) (answer msg) {
	count := 0
	s.run(r, ranges, mode{}, func(response msg, _ []kv.KeyRange) { answer, count = response, count+1 })
	require.LessOrEqual(s.t, count, 1, "the table spans several Regions")
	return answer
}

// disturb splits a Region of the table, and moves a leader.
func (s *server) disturb(r random, table *table) <-chan error {
	done, keys := make(chan error, 1), table.keys(nil)
	splits := [][]byte{pick(r, keys...), pick(r, table.keys(table.prefix)...), pick(r, table.keys(table.prefix)...)}
	go func() {
		for _, key := range splits {
			_, err := s.SplitRegions(ctx, [][]byte{key}, false, nil)
			if err == nil {
				var output []byte
				region, _ := s.GetRegionCache().LocateKey(tikv.NewBackoffer(ctx, 10000), key)
				output, err = exec.Command(os.Getenv("TROUPE_ACT"), "move", fmt.Sprint(region.Region.GetID())).CombinedOutput()
				if err != nil {
					err = errors.New(string(output))
				}
			}
			if err != nil {
				done <- err
				return
			}
		}
		done <- nil
	}()
	return done
}

func (r random) request(t *table, mayUseChunks bool) request {
	if r.oneIn(25) {
		return r.other(t)
	}
	return r.dag(t, mayUseChunks)
}

func seeded(number int) random {
	return random{rand.New(rand.NewPCG(uint64(setting("SEED", 1)), uint64(number)))}
}

func difference(ours, theirs []string) string {
	ours, theirs = append(slices.Clip(ours), "(end)"), append(slices.Clip(theirs), "(end)")
	for i := 0; ; i++ {
		if ours[i] != theirs[i] {
			return fmt.Sprintf("line %d\nTroupe: %.600s\nTiKV:   %.600s", i, ours[i], theirs[i])
		}
	}
}

type tally struct{ dags, others, responses, lines, errors, differences int }

func (c *tally) compare(r request, ours msg, ranges []kv.KeyRange, reference *server) {
	theirs := reference.ask(r, ranges)
	actual, expected := r.describe(ours), r.describe(theirs)
	if r.unlimited != nil && slices.Contains(expected, failed) && !slices.Contains(actual, failed) {
		// TiKV has evaluated a batch of rows beyond the limit. Some row must fail here too.
		c.errors++
		return
	}
	c.responses++
	if slices.Contains(actual, failed) {
		c.errors++
	} else {
		c.lines += len(actual)
	}
	if !slices.Equal(actual, expected) {
		c.differences++
		errors := fmt.Sprintf("%s / %s", ours.part(1).part(2), theirs.part(1).part(2))
		reference.t.Errorf("request %d\n%s%s\n%s", c.dags+c.others, r.text, difference(actual, expected), map[bool]string{true: errors}[r.kind == dagRequest])
	}
}

func TestTroupeAnswersAsTiKVDoes(t *testing.T) {
	troupe, reference := connect(t, "TROUPE_PD"), connect(t, "TIKV_PD")
	var c tally
	for number := 0; c.dags < setting("REQUESTS", 10000) && c.differences < 40; number++ {
		r := seeded(number)
		table := r.table(int64(1000+number), pick(r, 30, 30, 100, 100, 300, 1500))
		troupe.load(table)
		reference.load(table)
		// This waits until the commit has removed all locks. One beyond a limit can crash TiKV.
		reference.ask(request{kind: checksumRequest}, []kv.KeyRange{whole(table.prefix[:9])})
		disturbed := troupe.disturb(r, table)
		for range requestsPerTable {
			request, how := r.request(table, true), mode{}
			if request.kind == dagRequest {
				how = pick(r, how, how, mode{pageRows: pick[uint64](r, 16, 128)}, mode{isStream: request.unlimited == nil})
				c.dags++
			} else {
				c.others++
			}
			troupe.run(request, r.ranges(table, request.prefix), how, func(response msg, ranges []kv.KeyRange) {
				if how.isStream {
					// A message of a stream has the default encoding.
					request.data = request.data.int(8, 0)
				}
				c.compare(request, response, ranges, reference)
			})
		}
		require.NoError(t, <-disturbed)
	}
	t.Logf("%+v, with %d retries after splits and moves", c, troupe.retries)
}

// TestRecord writes TiKV's answers for small tables to the file RECORD, for Troupe's unit tests.
func TestRecord(t *testing.T) {
	if os.Getenv("RECORD") == "" {
		t.Skip("RECORD is not set")
	}
	reference, encode := connect(t, "TIKV_PD"), base64.StdEncoding.EncodeToString
	var lines []string
	for number := range 12 {
		r := seeded(number)
		table := r.table(int64(900+number), 8)
		reference.load(table)
		for _, key := range table.keys(nil) {
			lines = append(lines, fmt.Sprint("row ", encode(key), " ", encode(table.pairs[string(key)])))
		}
		for i := range 40 {
			request := r.dag(table, false)
			if i < 2 {
				request = r.other(table)
			}
			// A cast of a duration to a time depends on today's date.
			if request.unlimited == nil && !strings.Contains(request.text, "CastDurationAsTime") && !strings.Contains(request.text, "CastJsonAsTime") {
				response := reference.ask(request, []kv.KeyRange{whole(request.prefix)})
				lines = append(lines, fmt.Sprint("request ", request.kind, " ", encode(request.prefix), " ", encode(request.data), " ", encode(response)))
			}
		}
	}
	require.NoError(t, os.WriteFile(os.Getenv("RECORD"), []byte(strings.Join(lines, "\n")+"\n"), 0o644))
}
