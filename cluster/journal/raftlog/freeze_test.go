package raftlog

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/suite"
	"github.com/troupe-sh/troupe/internal/must"
)

const freezeDir = "RAFTLOG_FREEZE_DIR"

// tcp is a Stream without faults.
type tcp struct{ net.Listener }

func (tcp) Dial(address string, within time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", address, within)
}

// serveCommands runs a server in the child process. It prints its ID and address, and then reads or writes the
// object "a" for each line of input.
func serveCommands(dir string) error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	o := smallOptions(dir, slog.New(slog.DiscardHandler))
	o.Stream, o.Address, o.Join, o.Heartbeat = tcp{listener}, listener.Addr().String(), true, time.Second
	j, err := Open(o)
	if err != nil {
		return err
	}
	fmt.Println(j.ID(), o.Address)
	s := &server{Journal: j, name: "child"}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		if value, ok := strings.CutPrefix(lines.Text(), "write "); ok {
			if err := s.propose(ctx, suite.Set("a", value)); err != nil {
				fmt.Println("error", strings.ReplaceAll(err.Error(), "\n", " "))
			} else {
				fmt.Println("written")
			}
		} else if err := s.VerifyLeader(ctx); err != nil { // a leader's own read
			fmt.Println("error", err)
		} else {
			r, _ := s.Hub().Get(suite.Pod("a"))
			fmt.Println("value", string(r.Value))
		}
		cancel()
	}
	return j.Close()
}

// A leader is paused by SIGSTOP with its followers' responses still in its sockets, and a new leader writes meanwhile.
// On resuming, it gets a read and a write before it learns of the new term. Two servers run in this process
// (cluster_test.go), and only they count for c.leader and c.write. The third is the child, in which TestMain
// (crash_test.go) calls serveCommands.
//
// Tests with a child process are serial: until its exec, a child holds the directory locks of other tests.
func TestAPausedLeaderServesNothingStale(t *testing.T) {
	c := newCluster(t, func(o *Options) { o.Known = nil })
	c.start(2)
	child := exec.Command(os.Args[0])
	child.Env = append(os.Environ(), freezeDir+"="+t.TempDir())
	child.Stderr = os.Stderr
	stdin, err := child.StdinPipe()
	must.Succeed(t, err)
	stdout, err := child.StdoutPipe()
	must.Succeed(t, err)
	must.Succeed(t, child.Start())
	defer func() {
		must.Succeed(t, child.Process.Signal(syscall.SIGCONT))
		must.Succeed(t, stdin.Close())
		must.Succeed(t, child.Wait())
	}()
	lines := bufio.NewScanner(stdout)
	readLine := func() string {
		t.Helper()
		if !lines.Scan() {
			t.Fatalf("the child ended: %v", lines.Err())
		}
		return lines.Text()
	}
	sendLine := func(line string) {
		t.Helper()
		_, err := fmt.Fprintln(stdin, line)
		must.Succeed(t, err)
	}
	id, address, _ := strings.Cut(readLine(), " ")
	must.Eventually(t, waitTimeout, "the child is added", func() bool { return c.leader().AddServer(t.Context(), id, address) == nil })
	must.Eventually(t, waitTimeout, "the child votes", func() bool { return len(c.leader().voters()) == 3 })
	var failedOver atomic.Bool
	// Whether a read fails over depends on timing, so the test allows up to eight rounds for it.
	for round := 0; round < 2 || !failedOver.Load() && round < 8; round++ {
		old, fresh := fmt.Sprint("old-", round), fmt.Sprint("new-", round)
		must.Eventually(t, waitTimeout, "the child leads", func() bool {
			for _, s := range c.all() {
				// Name the target, or the other two could pass leadership back and forth forever.
				if s.raft.LeadershipTransferToServer(raft.ServerID(id), raft.ServerAddress(address)).Error() == nil {
					break
				}
			}
			sendLine("write " + old)
			return readLine() == "written"
		})
		must.Succeed(t, child.Process.Signal(syscall.SIGSTOP))
		var reads sync.WaitGroup
		for _, s := range c.all() { // reads that go to the paused leader fail over to the next
			reads.Go(func() {
				if _, err := s.ReadIndex(t.Context()); err != nil {
					t.Logf("a read through %s: %v", s.name, err)
				} else {
					failedOver.Store(true)
				}
			})
		}
		c.write("a", fresh)
		reads.Wait()
		sendLine("read")
		sendLine("write stale")
		must.Succeed(t, child.Process.Signal(syscall.SIGCONT))
		if got := readLine(); got != "value "+fresh && !strings.Contains(got, journal.ErrNotLeader.Error()) {
			t.Errorf("the deposed leader's read returned %q, want %q or ErrNotLeader", got, fresh)
		}
		if got := readLine(); !strings.HasPrefix(got, "error") {
			t.Errorf("the deposed leader's write returned %q, want an error", got)
		}
		l := c.leader()
		l.expectValue(t, "a", fresh)
	}
	if !failedOver.Load() {
		t.Error("no read failed over from the paused leader to the new one")
	}
}
