package feed_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

// A base is the full snapshot with which a worker node's feed starts. The fixtures are in remote_test.go: h is the
// committed state, s a server, and m a worker.
//
// A feed is the stream from a server to a worker, and a hub is a node's replica. The duration passed to h.serve is the
// interval between bookmarks, and publish passes changes of h to the server. podWithSources takes a name, a node, a
// number for the UID and the Secrets to mount. In expectEvents, "+" is a creation or an update, and "-" a deletion.

// services creates n Services with ten endpoints each.
func (h *history) services(n int) {
	addresses := make([]string, 10)
	for i := range addresses {
		addresses[i] = fmt.Sprint("10.1.2.", i)
	}
	var changes []journal.Change
	for i := range n {
		name := fmt.Sprint("service-", i)
		changes = append(changes, h.change(service("default", name)), h.change(slice(name+"-abcde", addresses...)))
	}
	h.apply(changes...)
}

// stream opens a feed without a worker, so that the test reads the raw messages.
func stream(t testing.TB, s *server, m *messages.FollowFeed) grpc.ServerStreamingClient[messages.FeedPart] {
	t.Helper()
	conn, err := s.dial(m.GetNode())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	parts, err := messages.NewFeedsClient(conn).FollowFeed(t.Context(), m)
	if err != nil {
		t.Fatal(err)
	}
	return parts
}

func TestABaseOfTenThousandServices(t *testing.T) {
	h := newHistory(t)
	h.set(podWithSources("a", "n1", 1))
	h.services(10_000)
	s := h.serve("s1", time.Second)
	parts := stream(t, s, &messages.FollowFeed{Node: "n1"})
	changes, bytes := 0, 0
	for {
		p, err := parts.Recv()
		if err != nil {
			t.Fatal(err)
		}
		if size := proto.Size(p); size > 1<<20 {
			t.Fatalf("a part of %d bytes, want at most 1 MiB", size)
		}
		changes += len(p.GetChanges())
		bytes += proto.Size(p)
		if !p.GetMore() {
			break
		}
	}
	if changes != 20_001 {
		t.Errorf("the base has %d objects, want 20001: the Services, their EndpointSlices and the pod", changes)
	}
	t.Logf("%d bytes", bytes)
	c, _ := config(t, "n1", t.TempDir(), s)
	// Keep the worker from giving up on the server while it prepares the large base.
	c.Silence = time.Minute
	for range 2 { // from the server, then from the checkpoint
		r, err := feed.Open(c)
		if err != nil {
			t.Fatal(err)
		}
		<-r.Settled()
		if n := r.Hub().Snapshot().Len(); n != 20_001 {
			t.Errorf("the replica has %d objects, want 20001", n)
		}
		r.Close()
		c.Servers = func() []string { return nil }
	}
}

// While the worker is down, more changes happen than the server's watch history holds. The worker then gets a base,
// but its watchers see only what differs.
func TestANodeBehindCompactionGetsTheDifference(t *testing.T) {
	h := newHistory(t)
	h.set(podWithSources("a", "n1", 1), service("default", "web"), service("default", "old"))
	s := h.serve("s1", bookmarkInterval)
	dir := t.TempDir()
	m := follow(t, "n1", dir, s)
	m.awaitSync(h, "n1")
	m.Close()
	h.remove(service("default", "old"))
	var changes []journal.Change
	for range journal.PastLimit {
		changes = append(changes, h.change(service("default", "web")))
	}
	h.apply(changes...)
	h.set(podWithSources("a", "n1", 2)) // re-created with a new UID
	publish(h, s)
	c, log := config(t, "n1", dir, s)
	dial := c.Dial
	ready := make(chan struct{})
	c.Dial = func(address string) (*grpc.ClientConn, error) {
		<-ready // wait until the watch has started
		return dial(address)
	}
	r, err := feed.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	w := watch(t, r.Hub())
	close(ready)
	(&worker{r, t, log}).awaitSync(h, "n1")
	// Changed objects appear in the order of their resource versions, and a new UID as a deletion and a creation. A
	// base does not show when "old" was deleted, so that event comes last.
	w.expectEvents("+services/web", "-pods/a", "+pods/a", "-services/old")
}

// The test server disconnects a node after a send has blocked for two seconds.
func TestANodeThatStopsReadingIsDisconnected(t *testing.T) {
	h := newHistory(t)
	h.set(podWithSources("a", "n1", 1))
	s := h.serve("s1", bookmarkInterval)
	stuck := stream(t, s, &messages.FollowFeed{Node: "n2"})
	if _, err := stuck.Recv(); err != nil {
		t.Fatal(err)
	}
	m := follow(t, "n1", t.TempDir(), s)
	big := strings.Repeat("x", 64<<10)
	for i := range 100 { // overflows the queue and the connection's buffers
		o := service("default", fmt.Sprint("s", i))
		o.Annotations = map[string]string{"big": big}
		h.set(o)
		publish(h, s)
	}
	m.awaitSync(h, "n1") // n2 does not delay n1
	must.Eventually(t, time.Minute, "it is cut off", func() bool { return strings.Contains(s.log.String(), "not reading its feed\" node=n2") })
	for {
		_, err := stuck.Recv()
		if err == nil {
			continue
		}
		if status.Code(err) != codes.ResourceExhausted || !strings.Contains(err.Error(), "has not read its feed") {
			t.Errorf("got %v, want ResourceExhausted", err)
		}
		break
	}
}

// A slow node catches up from the hub's history and misses nothing.
func TestASlowNodeMissesNothing(t *testing.T) {
	h := newHistory(t)
	h.set(podWithSources("a", "n1", 1))
	s := h.serve("s1", bookmarkInterval)
	c, log := config(t, "n1", t.TempDir(), s)
	c.Silence = time.Minute
	r, err := feed.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	m := &worker{r, t, log}
	m.awaitSync(h, "n1")
	w := watch(t, r.Hub())
	// Block the worker's reads while the changes pile up.
	s.links.reading.Lock()
	big := strings.Repeat("x", 64<<10)
	for i := range 100 {
		o := service("default", fmt.Sprint("s", i%7))
		o.Annotations = map[string]string{"big": big, "i": fmt.Sprint(i)}
		h.set(o)
		publish(h, s)
		if i%10 == 0 {
			h.set(secret("token", fmt.Sprint(i)), podWithSources("b", "n1", 2, "token"))
			h.remove(podWithSources("b", "n1", 2, "token"))
			publish(h, s)
		}
	}
	s.links.reading.Unlock()
	m.awaitSync(h, "n1")
	w.expectComplete()
	if n := len(w.seen); n != 140 { // 100 Service changes, and ten times a pod and its Secret that come and go
		t.Errorf("%d changes, want 140", n)
	}
}

func TestTwoHundredNodes(t *testing.T) {
	h := newHistory(t)
	const nodes = 200
	for i := range nodes {
		h.set(podWithSources(fmt.Sprint("p", i), fmt.Sprint("n", i), i, fmt.Sprint("s", i)), secret(fmt.Sprint("s", i), "1"), nodeWithStatus(fmt.Sprint("n", i), "10.0.0.0/24", 2))
	}
	s := h.serve("s1", time.Second)
	var streams []grpc.ServerStreamingClient[messages.FeedPart]
	for i := range nodes {
		streams = append(streams, stream(t, s, &messages.FollowFeed{Node: fmt.Sprint("n", i)}))
	}
	readUpTo := func(parts grpc.ServerStreamingClient[messages.FeedPart], seq uint64) (changes int) {
		t.Helper()
		for {
			p, err := parts.Recv()
			if err != nil {
				t.Fatal(err)
			}
			if changes += len(p.GetChanges()); !p.GetMore() && p.GetSequence() >= seq {
				return changes
			}
		}
	}
	for i, parts := range streams {
		if n := readUpTo(parts, h.state.Seq()); n != nodes+2 {
			t.Errorf("n%d gets %d objects, want all Nodes, its pod and its Secret", i, n)
		}
	}
	for i := range nodes {
		h.set(secret(fmt.Sprint("s", i), "2"))
		publish(h, s)
	}
	// n7 now lists 5 images instead of 2, which is of no interest to other nodes.
	h.set(service("default", "web"), nodeWithStatus("n7", "10.0.0.0/24", 5))
	publish(h, s)
	for i, parts := range streams {
		want := 2   // its own secret, and the service
		if i == 7 { // only n7 gets its new status
			want++
		}
		if n := readUpTo(parts, h.state.Seq()); n != want {
			t.Errorf("n%d gets %d changes, want %d", i, n, want)
		}
	}
}

// BenchmarkFanOut measures delivering a Service change to all nodes, and a pod change to one. The
// nodes run in this process, and only changes are sent.
func BenchmarkFanOut(b *testing.B) {
	for _, nodes := range []int{200, 5000} {
		b.Run(fmt.Sprint(nodes, " nodes"), func(b *testing.B) {
			h := newHistory(b)
			h.set(namespace("default"))
			s := h.serve("s1", time.Hour)
			received := make(chan struct{}, nodes)
			for i := range nodes {
				parts := stream(b, s, &messages.FollowFeed{Node: fmt.Sprint("n", i)})
				go func() {
					for p, err := parts.Recv(); err == nil; p, err = parts.Recv() {
						for range p.GetChanges() {
							received <- struct{}{}
						}
					}
				}()
			}
			deliver := func(n int) {
				publish(h, s)
				for range n {
					<-received
				}
			}
			deliver(nodes)
			b.Run("to all", func(b *testing.B) {
				for i := 0; b.Loop(); i++ {
					h.set(slice("web-1", "10.0.0.1", fmt.Sprint("10.0.1.", i%250)))
					deliver(nodes)
				}
			})
			b.Run("to one", func(b *testing.B) {
				for b.Loop() {
					h.set(podWithSources("a", "n1", 1))
					deliver(1)
				}
			})
		})
	}
}

// BenchmarkIdle measures an idle stream's bytes per minute, excluding TLS and TCP.
func BenchmarkIdle(b *testing.B) {
	h := newHistory(b)
	h.set(namespace("default"))
	s := h.serve("s1", time.Second)
	parts := stream(b, s, &messages.FollowFeed{Node: "n1"})
	if _, err := parts.Recv(); err != nil {
		b.Fatal(err)
	}
	before := s.links.sent.Load()
	began := time.Now()
	for b.Loop() {
		if _, err := parts.Recv(); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(s.links.sent.Load()-before)/time.Since(began).Minutes(), "B/min")
}
