package feed

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/messages"
)

// RemoteConfig configures a [Remote].
type RemoteConfig struct {
	Log *slog.Logger
	// Node is this node's name, and Cluster the cluster's unique ID. A checkpoint must match both.
	Node, Cluster string
	// Dir holds the checkpoint and its encryption key. It is created if missing.
	Dir string
	// Servers returns the known server addresses. It is called before each connection attempt.
	Servers func() []string
	// Dial returns an authenticated connection to a server, without waiting for it to be established.
	Dial func(address string) (*grpc.ClientConn, error)
	// DialWrapped, if set, replaces Dial, and must pass its network connection through wrap. A large object can then
	// take longer than Silence to arrive.
	DialWrapped func(address string, wrap func(net.Conn) net.Conn) (*grpc.ClientConn, error)
	Decode      journal.Decoder // decodes the replica's objects
	// Silence is how long a server may be idle or leaderless before the node tries another. The default, 4
	// s, covers three bookmarks.
	Silence time.Duration
	// PauseMost is the maximum reconnect backoff. The default is 10 s.
	PauseMost time.Duration
}

// Remote is the feed client, which maintains a worker node's partial replica. It streams from one
// server and fails over when that server is unreachable, fails or lags. The replica never moves
// backwards: updates are checkpointed before watchers see them (see checkpoint.save for which are
// fsynced).
type Remote struct {
	config RemoteConfig
	hub    *journal.Hub
	synced chan struct{}
	cancel context.CancelFunc
	done   chan struct{}

	// Owned by the run goroutine.
	sealer     *seal.Sealer
	checkpoint *checkpoint
	replica    replica

	mu     sync.Mutex
	status Status
}

// Status describes a Remote's connection and progress.
type Status struct {
	// At is the replica's position.
	At Position
	// Current is set if a server that has a leader responded recently.
	Current bool
	// Server is the connected server's address, or "" while disconnected.
	Server string
	// Leader is the leader's address as last reported by a server, or "".
	Leader string
}

// Open loads the checkpoint, if any, and streams the feed until Close. A corrupt checkpoint is logged
// and replaced from a server. Open fails if the directory is unusable or belongs to another node.
func Open(c RemoteConfig) (*Remote, error) {
	if c.Silence == 0 {
		c.Silence = 4 * time.Second
	}
	if c.PauseMost == 0 {
		c.PauseMost = 10 * time.Second
	}
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("store the feed: %w", err)
	}
	sealer, err := seal.Load(filepath.Join(c.Dir, keyFile))
	if err != nil {
		return nil, fmt.Errorf("store the feed: %w", err)
	}
	r := &Remote{
		config: c, sealer: sealer, synced: make(chan struct{}), done: make(chan struct{}),
		checkpoint: &checkpoint{log: c.Log, path: filepath.Join(c.Dir, "checkpoint"), cluster: c.Cluster, node: c.Node},
	}
	if err := r.load(); err != nil {
		return nil, err
	}
	r.hub = journal.NewHub(r.replica.state)
	r.status.At = r.replica.at
	ctx, cancel := context.WithCancel(context.Background())
	r.cancel = cancel
	go r.run(ctx)
	return r, nil
}

// keyFile holds the key that encrypts Secrets in the checkpoint.
const keyFile = "key"

// CheckKey returns an error if [Open] would fail on the key file in dir.
func CheckKey(dir string) error {
	if _, err := seal.Read(filepath.Join(dir, keyFile)); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

func (r *Remote) load() error {
	empty := replica{state: journal.NewState(r.sealer.Decoder(r.config.Decode))}
	loaded, truncated, err := r.checkpoint.load(empty)
	if err == nil {
		err = r.checkDecryptable(loaded.state)
	}
	log := r.config.Log.With(slog.String("path", r.checkpoint.path))
	switch {
	case err == nil:
		r.replica = loaded
		close(r.synced)
		if truncated {
			log.Warn("the feed checkpoint is truncated, probably after a host crash; its most recent updates are lost")
		}
		log.Info("starting from the feed checkpoint", slog.String("at", loaded.at.String()), slog.Int("objects", loaded.state.Len()))
	case errors.Is(err, os.ErrNotExist):
		r.replica = empty
	case errors.Is(err, errCorrupt):
		// Keep the position as a lower bound, but stay unsynced: an empty replica would stop all pods.
		r.checkpoint.closeFile()
		r.replica = replica{state: empty.state, at: loaded.at}
		log.Warn("the feed checkpoint is unusable; this node waits until a server is reachable", slog.Any("error", err))
	default:
		return fmt.Errorf("store the feed: %w", err)
	}
	return nil
}

// checkDecryptable verifies that the local key decrypts every Secret in s.
func (r *Remote) checkDecryptable(s *journal.State) error {
	for _, secret := range s.List(api.Secrets, "") {
		if _, err := r.sealer.Open(secret.Key, secret.Value); err != nil {
			return fmt.Errorf("%w: %w", errCorrupt, err)
		}
	}
	return nil
}

// Hub returns the partial replica. It is empty until Settled is closed.
func (r *Remote) Hub() *journal.Hub { return r.hub }

// Settled is closed once the hub is populated, from a server or the checkpoint, like an informer's
// HasSynced. Acting on the hub earlier would stop all pods.
func (r *Remote) Settled() <-chan struct{} { return r.synced }

// Status returns the current status.
func (r *Remote) Status() Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status
}

// Close stops the stream and records the final position in the checkpoint.
func (r *Remote) Close() {
	r.cancel()
	<-r.done
}

// run streams from the servers in rotation until ctx is canceled.
func (r *Remote) run(ctx context.Context) {
	defer close(r.done)
	defer r.closeCheckpoint()
	failed := 0 // consecutive failures
	last := ""  // the server that was tried last
	for ctx.Err() == nil {
		servers := r.config.Servers()
		err := errors.New("no server is known")
		if len(servers) > 0 {
			last = nextServer(servers, last)
			var sawLeader bool
			sawLeader, err = r.follow(ctx, last)
			if sawLeader {
				failed = 0
			}
		}
		if ctx.Err() != nil {
			return
		}
		failed++
		if failed == 1 {
			r.config.Log.Warn("the feed is interrupted", slog.String("server", last), slog.Any("error", err))
		} else {
			r.config.Log.Debug("the feed is interrupted", slog.String("server", last), slog.Any("error", err))
		}
		select {
		case <-time.After(r.backoff(failed, len(servers))):
		case <-ctx.Done():
		}
	}
}

func nextServer(servers []string, last string) string {
	i := slices.Index(servers, last)
	if i < 0 {
		return servers[rand.IntN(len(servers))] // spread nodes over servers
	}
	return servers[(i+1)%len(servers)]
}

// backoff returns the delay after consecutive failures. It stays short until every server has been
// tried, so that losing one server interrupts feeds only briefly, and then doubles each time.
func (r *Remote) backoff(failed, servers int) time.Duration {
	const minDelay = 100 * time.Millisecond
	delay := backoff.Delay(failed-servers+1, minDelay, r.config.PauseMost)
	return delay/2 + rand.N(delay/2+1) // 50 to 100% of delay
}

// closeCheckpoint records the final position and closes the file.
func (r *Remote) closeCheckpoint() {
	c := r.checkpoint
	if c.file != nil && !c.failing {
		if err := c.append(&update{to: r.replica.at}, true); err != nil {
			r.config.Log.Warn("cannot write the feed checkpoint", slog.String("path", c.path), slog.Any("error", err))
		}
	}
	c.closeFile()
}

var errServerTimeout = errors.New("the server is not responding or has no leader")

// follow applies updates from one server until the stream fails, so err is never nil. sawLeader
// reports whether the server sent an update while it had a leader.
func (r *Remote) follow(ctx context.Context, address string) (sawLeader bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idleTimer := time.AfterFunc(r.config.Silence, func() { cancel(errServerTimeout) })
	defer idleTimer.Stop()
	meter := &arrivalMeter{onProgress: func() { idleTimer.Reset(r.config.Silence) }}
	conn, err := r.dial(address, meter)
	if err != nil {
		return false, err
	}
	defer conn.Close()
	defer r.updateStatus(func(s *Status) { s.Current, s.Server = false, "" })

	at := r.replica.at
	// The view version identifies which objects and fields nodes receive. If the replica has another version than the
	// server sends, the node gets a full snapshot.
	withView := metadata.AppendToOutgoingContext(ctx, viewHeader, strconv.Itoa(viewVersion))
	stream, err := messages.NewFeedsClient(conn).FollowFeed(withView, &messages.FollowFeed{
		Node: r.config.Node, Incarnation: at.Incarnation, Term: at.Term, Sequence: at.Seq, View: r.replica.viewVersion,
	}, grpc.MaxCallRecvMsgSize(messageLimit))
	if err != nil {
		return false, cause(ctx, err)
	}
	parts := partAssembler{encrypt: r.encrypt}
	leader := ""
	for {
		part, err := stream.Recv()
		if err != nil {
			return sawLeader, cause(ctx, err)
		}
		meter.pending.Store(0)
		u, err := parts.add(part)
		if err != nil {
			return sawLeader, err
		}
		if u == nil {
			idleTimer.Reset(r.config.Silence) // a multi-part update is in progress
			continue
		}
		// An empty snapshot means that this node was removed, and stops all its pods. A server that has started a
		// second cluster would send one too, so it counts only if the server's state continues this node's.
		if u.base && len(u.changes) == 0 {
			if header, err := stream.Header(); err != nil || !ConfirmsRemoval(r.replica.state, header, part) {
				return sawLeader, errForeignRemoval
			}
		}
		if u.leader != nil {
			leader = *u.leader
		}
		if err := r.apply(u); err != nil {
			return sawLeader, err
		}
		if leader != "" {
			idleTimer.Reset(r.config.Silence)
			if !sawLeader {
				r.config.Log.Info("receiving the feed from a server", slog.String("server", address), slog.String("at", u.to.String()))
			}
			sawLeader = true
		}
		r.updateStatus(func(s *Status) { *s = Status{At: u.to, Current: leader != "", Server: address, Leader: leader} })
	}
}

func cause(ctx context.Context, err error) error {
	if why := context.Cause(ctx); why != nil {
		return why
	}
	return err
}

func (r *Remote) updateStatus(f func(*Status)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(&r.status)
}

// encrypt returns the stored form of a value. An unchanged value keeps its ciphertext, so that
// comparing stored bytes detects no change.
func (r *Remote) encrypt(key api.Key, plain []byte) []byte {
	if stored, ok := r.replica.state.Get(key); ok {
		if before, err := r.sealer.Open(key, stored.Value); err == nil && string(before) == string(plain) {
			return stored.Value
		}
	}
	return r.sealer.Seal(key, plain)
}

// apply writes u to the checkpoint and then publishes it to watchers.
func (r *Remote) apply(u *update) error {
	r.replica.state = r.hub.Snapshot() // the same objects, but the hub may have compacted the watch history
	next, err := r.replica.apply(u)
	if err != nil {
		return err
	}
	if err := r.checkpoint.save(r.replica.at, u, next, time.Now()); err != nil {
		return err
	}
	// The replica has no view version until its first snapshot.
	first := r.replica.viewVersion == 0
	r.replica = next
	r.hub.Publish(next.state)
	if first {
		close(r.synced)
	}
	return nil
}

// Sealer returns the key with which this worker node encrypts Secrets on its disk.
func (r *Remote) Sealer() *seal.Sealer { return r.sealer }
