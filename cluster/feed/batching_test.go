package feed_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// If N nodes changed together, sending each change to every worker would take N² messages. A large cluster therefore
// defers further changes of other Nodes until a worker's next update or bookmark. A bookmark is the periodic message on
// an idle feed, the stream from a server to a worker. h is the committed state, which reaches the server s through
// publish (remote_test.go).
func TestChangesOfNodesAreBatchedInLargeClusters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes = 40 // more than manySessions (32), which makes the cluster large
		h := newHistory(t)
		for i := range nodes {
			h.set(node(fmt.Sprint("n", i), "10.0.0.0/24"))
		}
		s := h.serve("s1", time.Second)
		var streams []grpc.ServerStreamingClient[messages.FeedPart]
		for i := range nodes {
			streams = append(streams, stream(t, s, &messages.FollowFeed{Node: fmt.Sprint("n", i)}))
		}
		change := func(o api.Object) {
			synctest.Wait()
			h.set(o)
			publish(h, s)
			synctest.Wait()
		}
		// expect checks that the next message to worker i has that number of changes, and arrives within that time.
		expect := func(what string, i, changes int, within time.Duration) {
			t.Helper()
			from := time.Now()
			part, err := streams[i].Recv()
			if took := time.Since(from); err != nil || len(part.GetChanges()) != changes || took > within {
				t.Fatalf("%s: n%d got %d changes after %s, want %d within %s; error %v", what, i, len(part.GetChanges()), took, changes, within, err)
			}
		}
		expect("the initial snapshot", 0, nodes, 0)
		expect("the initial snapshot", 1, nodes, 0)

		for i := range 3 {
			change(node("n0", fmt.Sprintf("10.1.%d.0/24", i)))
			expect("the node's own Node", 0, 1, 0)
		}
		// n1 gets the first of n0's three changes immediately. The other two arrive with the Service, which makes
		// three.
		expect("the first change of another Node", 1, 1, 0)
		change(service("default", "web"))
		expect("a Service, after the deferred changes", 1, 3, 0)

		change(node("n0", "10.2.0.0/24"))
		change(node("n0", "10.2.1.0/24"))
		// The bookmark interval is one second, with 25% jitter.
		expect("deferred changes, with the next bookmark", 1, 2, 1250*time.Millisecond)
	})
}
