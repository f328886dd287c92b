package raftlog

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/internal/must"
)

// The peer reads one chunk a second, and then falls silent. Time is virtual.
func TestARequestTimesOutOnlyWithoutProgress(t *testing.T) {
	for _, chunks := range []int{0, 1, 100} {
		synctest.Test(t, func(t *testing.T) {
			local, peer := net.Pipe()
			go func() {
				for range chunks {
					time.Sleep(time.Second)
					_, _ = io.CopyN(io.Discard, peer, progressBytes)
				}
			}()
			conn := &progressConn{Conn: local, timeout: rpcTimeout}
			began := time.Now()
			must.Succeed(t, conn.SetDeadline(began.Add(rpcTimeout)))
			written, err := conn.Write(make([]byte, 101*progressBytes))
			want := time.Duration(chunks)*time.Second + rpcTimeout
			if took := time.Since(began); !errors.Is(err, os.ErrDeadlineExceeded) || written != chunks*progressBytes || took != want {
				t.Errorf("wrote %d bytes in %s with the error %v, want %d chunks and a timeout after %s", written, took, err, chunks, want)
			}
		})
	}
}

func TestAnOversizedEntryIsSentAlone(t *testing.T) {
	if got := limitEntries([]*raft.Log{{Data: make([]byte, 2*maxAppendBytes)}, {}}); len(got) != 1 {
		t.Errorf("the request has %d entries, want 1", len(got))
	}
}

// hookedStream passes the connections that a server opens through a function.
type hookedStream struct {
	Stream
	hook func(net.Conn) net.Conn
}

func (s hookedStream) Dial(address string, timeout time.Duration) (net.Conn, error) {
	conn, err := s.Stream.Dial(address, timeout)
	if err != nil {
		return nil, err
	}
	return s.hook(conn), nil
}

// quotaConn blocks large writes while a shared quota of bytes is used up. Heartbeats still pass.
type quotaConn struct {
	net.Conn
	quota *atomic.Int64
}

func (c quotaConn) Write(data []byte) (int, error) {
	if len(data) == progressBytes {
		for c.quota.Add(-progressBytes) < 0 {
			time.Sleep(10 * time.Millisecond)
		}
	}
	return c.Conn.Write(data)
}

func TestBothSidesReportACatchUp(t *testing.T) {
	t.Parallel()
	for _, from := range []string{"journal entries", "snapshot"} {
		t.Run(from, func(t *testing.T) {
			t.Parallel()
			var quota atomic.Int64
			quota.Store(maxAppendBytes * 3 / 2)
			release := func() { quota.Store(1 << 40) }
			defer release()
			c := newCluster(t, func(o *Options) {
				o.Stream = hookedStream{o.Stream, func(conn net.Conn) net.Conn { return quotaConn{conn, &quota} }}
			})
			c.start(1)
			leader := c.leader()
			for i := range 8 {
				c.write(fmt.Sprint("large-", i), strings.Repeat("x", 400<<10))
			}
			if from == "snapshot" {
				must.Succeed(t, leader.reconfigure(func(c *raft.ReloadableConfig) { c.TrailingLogs = 1 }))
				must.Succeed(t, leader.raft.Snapshot().Error())
			}
			joiner := c.server()
			must.Succeed(t, c.open(joiner, true))
			c.add(joiner)
			onLeader := func() (progress string) {
				for _, s := range leader.Servers() {
					progress += s.CatchUpProgress
				}
				return progress
			}
			must.Eventually(t, waitTimeout, "both servers report the progress", func() bool {
				return strings.Contains(onLeader(), from) && strings.Contains(joiner.CatchUpProgress(), from)
			})
			release()
			c.awaitConverged()
			must.Eventually(t, waitTimeout, "the reports end", func() bool { return onLeader()+joiner.CatchUpProgress() == "" })
		})
	}
}

// Once the second server votes, the leader can open no connection, as if that took longer than its lease.
func TestAPromotionNeedsNoNewConnection(t *testing.T) {
	t.Parallel()
	var leader atomic.Pointer[server]
	c := newCluster(t, func(o *Options) {
		o.Heartbeat = 3 * time.Second
		o.Stream = hookedStream{o.Stream, func(conn net.Conn) net.Conn {
			time.Sleep(o.StableTime) // autopilot's next round is due before this one ends
			if l := leader.Load(); l != nil && len(l.voters()) == 2 {
				conn.Close()
			}
			return conn
		}}
	})
	c.start(1)
	first := c.leader()
	leader.Store(first)
	term := first.raft.CurrentTerm()
	second := c.server()
	must.Succeed(t, c.open(second, true))
	c.add(second)
	must.Eventually(t, waitTimeout, "the second server learns of its vote", func() bool { return len(second.voters()) == 2 })
	c.write("a", "1")
	if now := first.leaderTerm.Load(); now != term {
		t.Errorf("the first server leads in term %d, want %d", now, term)
	}
}
