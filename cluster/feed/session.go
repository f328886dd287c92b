package feed

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// session is the server side of one node's feed stream. Like an etcd watcher, it first catches up from
// history and is then synced: new changes are queued for it. If the queue overflows, it catches up
// again.
type session struct {
	server           *Server
	node             string
	requestedVersion uint32 // view version that the node requested
	stream           grpc.ServerStreamingServer[messages.FeedPart]
	result           chan error
	wakeup           chan struct{}
	sendTimeout      *time.Timer

	// Owned by the session's goroutine.
	position       Position // the node's position
	replicaVersion uint32   // view version of the node's replica; 0 if it is empty
	leader         *string  // leader address last sent

	// Guarded by Server.mu while synced, and otherwise owned by the session's goroutine.
	view *view // nil until catchUp computes it

	// Guarded by Server.mu.
	synced bool
	queue  sendQueue
}

// FollowFeed implements [messages.FeedsServer].
func (s *Server) FollowFeed(m *messages.FollowFeed, stream grpc.ServerStreamingServer[messages.FeedPart]) error {
	node, err := s.config.Caller(stream.Context())
	if errors.Is(err, ErrRemoved) {
		return errors.Join(s.sendEmptyBase(stream), status.Errorf(codes.PermissionDenied, "feed denied for node %q: %v", m.GetNode(), err))
	}
	if err != nil {
		return err
	}
	if node == "" {
		return status.Error(codes.PermissionDenied, "only nodes can open a feed: users read through the API")
	}
	if m.GetNode() != node {
		return status.Errorf(codes.PermissionDenied, "node %q cannot open the feed of node %q", node, m.GetNode())
	}
	c := &session{
		server: s, node: node, stream: stream, result: make(chan error, 1), wakeup: make(chan struct{}, 1), replicaVersion: m.GetView(),
		requestedVersion: requestedView(stream.Context()),
		position:         Position{journal.Epoch{Incarnation: m.GetIncarnation(), Term: m.GetTerm()}, m.GetSequence()},
	}
	if err := s.register(c); err != nil {
		return err
	}
	defer s.unregister(c)
	c.sendTimeout = time.AfterFunc(s.config.Patience, func() {
		s.config.Log.Warn("disconnecting a node that is not reading its feed", slog.String("node", node))
		c.terminate(status.Errorf(codes.ResourceExhausted, "node %s has not read its feed for %s: reconnect", node, s.config.Patience))
	})
	c.sendTimeout.Stop() // send starts it for each message
	defer c.sendTimeout.Stop()
	// Only returning from the handler unblocks a Send to a node that has stopped reading.
	go func() { c.terminate(c.run(stream.Context())) }()
	return <-c.result
}

// sendEmptyBase sends an empty snapshot to a removed node, which then stops its pods. A node that is
// already at this server's position accepts it only after the cluster's next change.
func (s *Server) sendEmptyBase(stream grpc.ServerStreamingServer[messages.FeedPart]) error {
	state := s.config.Hub.Snapshot()
	if err := stream.SetHeader(metadata.Pairs(clusterUIDHeader, clusterUID(state))); err != nil {
		return err
	}
	at := positionOf(state)
	return stream.Send(&messages.FeedPart{Base: true, Incarnation: at.Incarnation, Term: at.Term, Sequence: at.Seq, View: requestedView(stream.Context())})
}

func (s *Server) register(c *session) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return status.Error(codes.Unavailable, "this server is shutting down: use another server")
	}
	if previous := s.sessions.byNode[c.node]; previous != nil {
		previous.markUnsynced()
		previous.terminate(status.Errorf(codes.Aborted, "node %s opened a new feed", c.node))
	}
	s.sessions.byNode[c.node] = c
	return nil
}

func (s *Server) unregister(c *session) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.markUnsynced()
	if s.sessions.byNode[c.node] == c {
		delete(s.sessions.byNode, c.node)
	}
}

// terminate ends the stream. The first reason wins.
func (c *session) terminate(reason error) {
	select {
	case c.result <- reason:
	default:
	}
}

// run sends updates and bookmarks (updates without changes) until the stream ends.
func (c *session) run(ctx context.Context) error {
	if err := c.waitUntilFresh(ctx); err != nil {
		return err
	}
	bookmark := time.NewTimer(c.bookmarkDelay())
	defer bookmark.Stop()
	for {
		if err := c.catchUp(ctx); err != nil {
			return err
		}
		bookmark.Reset(c.bookmarkDelay())
		due := false
		select {
		case <-c.wakeup:
		case <-bookmark.C:
			due = true
		case <-ctx.Done():
			return ctx.Err()
		}
		batches, at, synced := c.drain()
		nothingToSend := len(batches) == 0 && !due
		if !synced || nothingToSend {
			continue
		}
		if err := c.sendUpdate(mergeBatches(batches, c.node), at); err != nil {
			return err
		}
	}
}

// bookmarkDelay returns the bookmark interval with 25% jitter.
func (c *session) bookmarkDelay() time.Duration {
	interval := c.server.config.Mark
	return interval*3/4 + rand.N(interval/2+1)
}

// waitUntilFresh waits briefly for this server to reach the node's position. The view version says which objects
// and fields a feed carries. If the node's replica has another one, as after an upgrade, the node needs a full
// snapshot. This server must then be past the node's position, because a replica refuses a snapshot that differs
// from it at the same sequence number.
func (c *session) waitUntilFresh(ctx context.Context) error {
	tick := time.NewTicker(c.server.config.Mark/20 + 1) // a ticker's interval must not be 0
	defer tick.Stop()
	const ticks = 40 // two bookmark intervals; the node waits for three
	for n := 0; ; n++ {
		at := positionOf(c.server.config.Hub.Snapshot())
		viewCompatible := c.replicaVersion == c.requestedVersion || c.replicaVersion == 0
		if at.Compare(c.position) > 0 || at == c.position && viewCompatible {
			return nil
		}
		if n == ticks {
			return status.Errorf(codes.Unavailable, "this server is at %s and has nothing newer than node %s, which is at %s: use another server", at, c.node, c.position)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// sendUpdate sends changes, or a bookmark if there are none.
func (c *session) sendUpdate(encoded iter.Seq[[]byte], at Position) error {
	return c.send(func(yield func([]byte, error) bool) {
		for data := range encoded {
			if !yield(data, nil) {
				return
			}
		}
	}, at, &messages.FeedPart{After: c.position.Seq})
}

func (c *session) send(changes iter.Seq2[[]byte, error], at Position, last *messages.FeedPart) error {
	last.Incarnation, last.Term, last.Sequence = at.Incarnation, at.Term, at.Seq
	if leader := c.server.config.Leader(); c.leader == nil || *c.leader != leader { // the leader is sent only when it changes
		c.leader, last.Leader = &leader, &leader
	}
	err := sendInParts(changes, last, func(p *messages.FeedPart) error {
		c.sendTimeout.Reset(c.server.config.Patience)
		defer c.sendTimeout.Stop()
		return c.stream.Send(p)
	})
	c.position = at
	return err
}
