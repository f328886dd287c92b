package feed

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// ServerConfig configures a [Server].
type ServerConfig struct {
	Log *slog.Logger
	// Hub is this server's replica.
	Hub *journal.Hub
	// Leader returns the leader's address, or "" if this server knows no leader.
	Leader func() string
	// Caller returns the node name in the client's certificate, or "" for a user. Its error is returned to
	// the client. On ErrRemoved the node first gets an empty snapshot, which stops its pods.
	Caller func(context.Context) (node string, err error)
	// Open decrypts stored values; see seal.Sealer.Open.
	Open func(key api.Key, sealed []byte) ([]byte, error)
	// Selectors add the objects of features.
	Selectors []Selector
	// Mark is the interval between bookmarks (updates without changes) on an idle stream, with 25% jitter.
	// The default is 1 s.
	Mark time.Duration
	// Patience is how long a send may block before the node is disconnected. The default is 30 s.
	Patience time.Duration
}

// ErrRemoved is returned by Caller if an up-to-date replica confirms that the node was removed.
var ErrRemoved = errors.New("the node was removed from the cluster")

// Server streams feeds to worker nodes from this server's replica. One goroutine watches the replica,
// encodes changes common to all nodes once, and routes the rest to the affected sessions. It never
// waits for a slow node: that node's queue is dropped, and it catches up from the hub's history or
// from a new base (a full snapshot).
type Server struct {
	messages.UnimplementedFeedsServer
	config    ServerConfig
	encoder   encoder
	selectors *selectors
	stop      chan struct{}
	done      chan struct{}

	mu         sync.Mutex
	dispatched snapshot // all changes up to here are queued for the synced sessions
	sessions   sessionIndex
	nodesSent  time.Time // when changes of Nodes alone last woke all sessions
	closed     bool
}

// manySessions is the number of sessions beyond which a server batches changes of Nodes.
const manySessions = 32

// NewServer starts a Server, which runs until Close.
func NewServer(c ServerConfig) *Server {
	if c.Mark == 0 {
		c.Mark = time.Second
	}
	if c.Patience == 0 {
		c.Patience = 30 * time.Second
	}
	all := newSelectors(c.Selectors)
	s := &Server{
		config: c, selectors: all, encoder: encoder{sharedResources: all.shared, decrypt: c.Open, log: c.Log, peers: &peerPodCache{}}, stop: make(chan struct{}), done: make(chan struct{}),
		sessions: sessionIndex{byNode: map[string]*session{}, bySource: map[api.Key]map[*session]struct{}{}},
	}
	s.dispatched = s.encoder.snapshot(c.Hub.Snapshot())
	go s.dispatchLoop()
	return s
}

// Close ends all feeds.
func (s *Server) Close() {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return
	}
	s.closed = true
	for _, c := range s.sessions.byNode {
		c.terminate(status.Error(codes.Unavailable, "this server is shutting down: use another server"))
	}
	s.mu.Unlock()
	close(s.stop)
	<-s.done
}

// dispatchLoop dispatches changes until the server is closed.
func (s *Server) dispatchLoop() {
	defer close(s.done)
	tick := time.NewTicker(s.config.Mark / 2) // lets bookmarks advance past changes to other resources
	defer tick.Stop()
	woken := make(chan struct{}, 1)
	wake := func() {
		select {
		case woken <- struct{}{}:
		default:
		}
	}
	for {
		seq := s.dispatch()
		cursor := s.config.Hub.Subscribe(seq, wake, s.selectors.resources...) // never read: it only calls wake
		select {
		case <-woken:
		case <-tick.C:
		case <-s.stop:
			cursor.Close()
			return
		}
		cursor.Close()
	}
}

// dispatch queues the hub's new changes for the synced sessions and returns the sequence number reached.
func (s *Server) dispatch() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.config.Hub.Snapshot()
	if state == s.dispatched.state {
		return s.dispatched.position.Seq
	}
	changes, err := state.Since(s.dispatched.state.Seq(), s.selectors.resources...)
	compactedOrRestored := err != nil || state.Incarnation() != s.dispatched.state.Incarnation()
	// Every node needs a full snapshot if the set of objects in the feeds has been redefined. That happens when
	// the first NetworkPolicy is created or the last one deleted, and when a change invalidates a Selector.
	if compactedOrRestored || togglesPeerPods(state, changes) || s.selectors.needNewBase("", changes...) { // all views are outdated
		for _, c := range s.sessions.byNode {
			c.resync()
		}
		s.dispatched = s.encoder.snapshot(state)
		return s.dispatched.position.Seq
	}
	history := newSourceHistory(state, changes)
	var common []encodedChange
	var withOwnChanges []*session
	onlyNodes := true
	for _, c := range changes {
		if p, ok := s.encoder.forAllNodes(c, history); ok {
			common = append(common, p)
			onlyNodes = onlyNodes && keyOf(c).Resource == nodeResource
			s.dispatched.nodes.apply(c)
		}
		withOwnChanges = append(withOwnChanges, s.stageForNodes(c, history)...)
	}
	s.dispatched.state = state
	s.dispatched.position = positionOf(state)
	affected := slices.Values(withOwnChanges)
	size := sizeOf(common)
	if len(common) > 0 {
		affected = maps.Values(s.sessions.byNode)
	}
	deferred := len(common) > 0 && onlyNodes && s.deferNodes(time.Now())
	for c := range affected {
		if c.synced {
			c.push(common, size, deferred)
		}
	}
	return s.dispatched.position.Seq
}

// deferNodes reports whether changes to Nodes wait for each session's next update or bookmark. When N
// nodes join or fail together, sending each change by itself takes N² messages. A route still reaches
// a node before the endpoints behind it, because the order is kept. The caller holds s.mu.
func (s *Server) deferNodes(now time.Time) bool {
	if len(s.sessions.byNode) > manySessions && now.Sub(s.nodesSent) < s.config.Mark {
		return true
	}
	s.nodesSent = now
	return false
}

// stageForNodes stages c's node-specific events and returns the affected sessions. The caller holds s.mu.
func (s *Server) stageForNodes(c journal.Changed, history sourceHistory) []*session {
	key := keyOf(c)
	if own := s.sessions.byNode[key.Name]; own != nil && key.Resource == nodeResource && c.New == nil {
		own.terminate(status.Errorf(codes.Aborted, "node %s was removed", own.node)) // the node learns the details when it reconnects
	}
	if own := s.sessions.byNode[key.Name]; own != nil && s.selectors.needNewBase(own.node, c) {
		own.resync()
	}
	affected := s.sessions.affectedBy(c, s.selectors)
	for _, sess := range affected {
		own, err := s.encoder.forNode(sess.view, c, history)
		if err != nil {
			sess.terminate(status.Error(codes.Internal, err.Error()))
		}
		sess.queue.stage(own)
	}
	return affected
}
