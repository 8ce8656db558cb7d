package clients

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	sessionTime = 8 * time.Second
	killEvery   = 10 * time.Second
	// A node notices an expired lease at its next poll, and the winner then needs two more requests.
	handOver = 500 * time.Millisecond
)

// campaign is a process that competes to be TiDB's DDL owner. It prints "won" or what went wrong.
//
// An owner holds a lock on a file, which the kernel releases when it is killed. It also keeps writing
// its term, on the condition that it still is the owner.
func campaign() error {
	client, err := etcd.New(etcd.Config{Endpoints: endpoints})
	if err != nil {
		return err
	}
	session, err := concurrency.NewSession(client, concurrency.WithTTL(int(sessionTime.Seconds())))
	if err != nil {
		return err
	}
	election := concurrency.NewElection(session, "/tidb/ddl/fg/owner")
	if err := election.Campaign(ctx, ""); err != nil {
		return err
	}
	lock, err := syscall.Open("owner.lock", syscall.O_CREAT|syscall.O_RDWR, 0o600)
	if err != nil || syscall.Flock(lock, syscall.LOCK_EX|syscall.LOCK_NB) != nil {
		return fmt.Errorf("two owners at once")
	}
	fmt.Println("won")
	for range time.Tick(100 * time.Millisecond) {
		isOwner := etcd.Compare(etcd.CreateRevision(election.Key()), "=", election.Rev())
		// An error means only that a node is down.
		if result, err := client.Txn(ctx).If(isOwner).Then(etcd.OpPut("/term", fmt.Sprint(election.Rev()))).Commit(); err == nil && !result.Succeeded {
			break
		}
	}
	return fmt.Errorf("a live owner has lost its session")
}

type announcement struct {
	candidate *exec.Cmd
	line      string
}

func startCandidate(t *testing.T, announcements chan<- announcement) {
	candidate := exec.CommandContext(t.Context(), os.Args[0])
	candidate.Env = append(os.Environ(), "CANDIDATE=1")
	lines := bufio.NewScanner(must(candidate.StdoutPipe())(t))
	ok(t, candidate.Start())
	go func() {
		for lines.Scan() {
			announcements <- announcement{candidate, lines.Text()}
		}
	}()
}

// Kills the owner and the node that leads PD in turn. ELECTION sets for how long.
func TestTiDBElectionUnderKills(t *testing.T) {
	length, err := time.ParseDuration(os.Getenv("ELECTION"))
	if err != nil {
		length = 40 * time.Second
	}
	client := must(etcd.New(etcd.Config{Endpoints: endpoints}))(t)
	defer client.Close()
	first := must(client.Put(ctx, "/term", "0"))(t).Header.Revision
	announcements := make(chan announcement, 16)
	for range 3 {
		startCandidate(t, announcements)
	}
	awaitOwner := func() *exec.Cmd {
		select {
		case it := <-announcements:
			equal(t, "won", it.line)
			return it.candidate
		case <-time.After(sessionTime + handOver):
			t.Fatal("there is no new owner within the session's time")
			return nil
		}
	}

	owner, owners, longest := awaitOwner(), 1, time.Duration(0)
	kills := time.Tick(killEvery)
	for round := range int(length / killEvery) {
		<-kills
		require.Empty(t, announcements, "an announcement while the owner is alive")
		if round%2 == 0 {
			act(t, "kill-pd")
			continue
		}
		killed := time.Now()
		ok(t, owner.Process.Kill())
		_ = owner.Wait()
		startCandidate(t, announcements)
		owner = awaitOwner()
		owners, longest = owners+1, max(longest, time.Since(killed))
	}
	expectOrderedTerms(t, client, first, owners)
	t.Logf("%d owners in %s; the longest time without one was %s, and a session lasts %s", owners, length, longest, sessionTime)
}

// expectOrderedTerms checks that no owner has written after its successor.
func expectOrderedTerms(t *testing.T, client *etcd.Client, from int64, owners int) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	terms := []int{0}
	for response := range client.Watch(ctx, "/term", etcd.WithRev(from)) {
		ok(t, response.Err())
		for _, event := range response.Events {
			term := must(strconv.Atoi(string(event.Kv.Value)))(t)
			require.GreaterOrEqual(t, term, terms[len(terms)-1])
			if term > terms[len(terms)-1] {
				terms = append(terms, term)
			}
		}
		if len(terms) > owners {
			return
		}
	}
	t.Fatalf("only the terms %v of %d owners have written", terms, owners)
}
