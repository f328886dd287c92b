package feed

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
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
	"github.com/troupe-sh/troupe/messages"
)

// RemoteConfig is what a Remote needs.
type RemoteConfig struct {
	Log *slog.Logger
	// Node is the name of this machine. Cluster is what no other cluster has: a
	// checkpoint is good for both alone.
	Node, Cluster string
	// Dir is the directory of the checkpoint and its key; it is made if need be.
	Dir string
	// Servers are the addresses of the cluster's servers, as far as known; asked
	// for whenever one is looked for.
	Servers func() []string
	// Dial makes a connection to a server, which proves who it is. It does not wait
	// until it stands.
	Dial   func(address string) (*grpc.ClientConn, error)
	Decode journal.Decoder
	// Silence is how long a server may say nothing before another one is asked;
	// 4 s if 0: three marks of a server, of which one says that it knows a leader.
	Silence time.Duration
	// PauseMost is how long a machine waits at most before it tries the next
	// server; 10 s if 0.
	PauseMost time.Duration
}

// Remote keeps the partial replica of a machine that has no replica of its own:
// it follows one of the servers, and another one when that is silent, broken or
// behind. It never goes back: what it has obeyed is in its checkpoint before
// anybody on this machine sees it (checkpoint.keep says what of it is synced).
type Remote struct {
	config  RemoteConfig
	hub     *journal.Hub
	settled chan struct{}
	cancel  context.CancelFunc
	done    chan struct{}

	// Of the goroutine that follows.
	sealer     *seal.Sealer
	checkpoint *checkpoint
	replica    replica

	mu     sync.Mutex
	status Status
}

// Status is what a Remote knows of itself.
type Status struct {
	// At is how far the machine has come.
	At Position
	// Current says that a server that knows a leader has been heard a moment ago.
	Current bool
	// Server is the address of the server that is followed; "" between two.
	Server string
	// Leader is the address of who leads, as the server said last; "" if nobody
	// did.
	Leader string
}

// Open begins with the checkpoint, if there is one, and follows until it is
// closed. A damaged one is logged, and made up for by a server. An error means
// that the directory is another machine's, or of no use.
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
		config: c, sealer: sealer, settled: make(chan struct{}), done: make(chan struct{}),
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
	loaded, cut, err := r.checkpoint.load(empty)
	if err == nil {
		err = r.opens(loaded.state)
	}
	log := r.config.Log.With(slog.String("path", r.checkpoint.path))
	switch {
	case err == nil:
		r.replica = loaded
		close(r.settled)
		if cut {
			log.Warn("the feed checkpoint is truncated, probably after a host crash; its most recent updates are lost")
		}
		log.Info("starting from the feed checkpoint", slog.String("at", loaded.at.String()), slog.Int("objects", loaded.state.Len()))
	case errors.Is(err, os.ErrNotExist):
		r.replica = empty
	case errors.Is(err, errDamaged):
		// How far it had come still holds; an empty replica would end all pods.
		r.checkpoint.closeFile()
		r.replica = replica{state: empty.state, at: loaded.at}
		log.Warn("the feed checkpoint is unusable; this node waits until a server is reachable", slog.Any("error", err))
	default:
		return fmt.Errorf("store the feed: %w", err)
	}
	return nil
}

// opens makes sure that what s holds can be unsealed.
func (r *Remote) opens(s *journal.State) error {
	for _, secret := range s.List(api.Secrets, "") {
		if _, err := r.sealer.Open(secret.Key, secret.Value); err != nil {
			return fmt.Errorf("%w: %w", errDamaged, err)
		}
	}
	return nil
}

// Hub is the partial replica. It is empty until Settled is closed.
func (r *Remote) Hub() *journal.Hub { return r.hub }

// Settled is closed once the hub holds what the machine may see, be it from the
// checkpoint. Before, nothing may act on it: it would end all that runs.
func (r *Remote) Settled() <-chan struct{} { return r.settled }

// Status is how it stands.
func (r *Remote) Status() Status {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status
}

// Close ends following. The checkpoint then says how far the machine has come.
func (r *Remote) Close() {
	r.cancel()
	<-r.done
}

// run follows one server after the other.
func (r *Remote) run(ctx context.Context) {
	defer close(r.done)
	defer r.leave()
	failed, last := 0, ""
	for ctx.Err() == nil {
		servers := r.config.Servers()
		err := errors.New("no server is known")
		if len(servers) > 0 {
			last = next(servers, last)
			var heard bool
			if heard, err = r.follow(ctx, last); heard {
				failed = 0
			}
		}
		if ctx.Err() != nil {
			return
		}
		if failed++; failed == 1 {
			r.config.Log.Warn("the feed is interrupted", slog.String("server", last), slog.Any("error", err))
		} else {
			r.config.Log.Debug("the feed is interrupted", slog.String("server", last), slog.Any("error", err))
		}
		select {
		case <-time.After(r.pause(failed, len(servers))):
		case <-ctx.Done():
		}
	}
}

// next is the server to try after last.
func next(servers []string, last string) string {
	i := slices.Index(servers, last)
	if i < 0 {
		return servers[rand.IntN(len(servers))] // machines spread over servers
	}
	return servers[(i+1)%len(servers)]
}

// pause is how long to wait after so many servers in a row failed: little while
// there are others, or all machines would lose a server's feed at once and for
// long; then twice as long each time.
func (r *Remote) pause(failed, servers int) time.Duration {
	const least = 100 * time.Millisecond
	pause := least
	for range min(max(0, failed-servers), 20) {
		pause *= 2
	}
	pause = min(pause, r.config.PauseMost)
	return pause/2 + rand.N(pause/2+1)
}

// leave notes how far the machine has come.
func (r *Remote) leave() {
	c := r.checkpoint
	if c.file != nil && !c.failing {
		if err := c.append(&update{to: r.replica.at}, true); err != nil {
			r.config.Log.Warn("cannot write the feed checkpoint", slog.String("path", c.path), slog.Any("error", err))
		}
	}
	c.closeFile()
}

var errSilent = errors.New("the server is not responding or has no leader")

// follow obeys the server at an address until that ends, which is always an
// error; heard says that it was of use.
func (r *Remote) follow(ctx context.Context, address string) (heard bool, err error) {
	conn, err := r.config.Dial(address)
	if err != nil {
		return false, err
	}
	defer conn.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(r.config.Silence, func() { cancel(errSilent) })
	defer silence.Stop()
	defer r.tell(func(s *Status) { s.Current, s.Server = false, "" })

	at := r.replica.at
	stream, err := messages.NewFeedsClient(conn).FollowFeed(metadata.AppendToOutgoingContext(ctx, viewHeader, strconv.Itoa(viewVersion)), &messages.FollowFeed{
		Node: r.config.Node, Incarnation: at.Incarnation, Term: at.Term, Sequence: at.Seq, View: r.replica.view,
	}, grpc.MaxCallRecvMsgSize(messageLimit))
	if err != nil {
		return false, cause(ctx, err)
	}
	parts, leader := assembly{seal: r.seal}, ""
	for {
		part, err := stream.Recv()
		if err != nil {
			return heard, cause(ctx, err)
		}
		u, err := parts.add(part)
		if err != nil {
			return heard, err
		}
		if u == nil {
			silence.Reset(r.config.Silence) // it is busy sending
			continue
		}
		if u.base && len(u.changes) == 0 {
			if header, err := stream.Header(); err != nil || !ConfirmsRemoval(r.replica.state, header, part) {
				return heard, errForeignRemoval
			}
		}
		if u.leader != nil {
			leader = *u.leader
		}
		if err := r.obey(u); err != nil {
			return heard, err
		}
		if leader != "" {
			silence.Reset(r.config.Silence)
			if !heard {
				r.config.Log.Info("receiving the feed from a server", slog.String("server", address), slog.String("at", u.to.String()))
			}
			heard = true
		}
		r.tell(func(s *Status) { *s = Status{At: u.to, Current: leader != "", Server: address, Leader: leader} })
	}
}

func cause(ctx context.Context, err error) error {
	if why := context.Cause(ctx); why != nil {
		return why
	}
	return err
}

func (r *Remote) tell(f func(*Status)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(&r.status)
}

// seal is how this machine holds a plain value: as before, if it is the same, so
// that it can be told.
func (r *Remote) seal(key api.Key, plain []byte) []byte {
	if held, ok := r.replica.state.Get(key); ok {
		if before, err := r.sealer.Open(key, held.Value); err == nil && string(before) == string(plain) {
			return held.Value
		}
	}
	return r.sealer.Seal(key, plain)
}

// obey takes an update over: to the disk, then to whoever watches.
func (r *Remote) obey(u *update) error {
	next, err := r.replica.take(u)
	if err != nil {
		return err
	}
	if err := r.checkpoint.keep(r.replica.at, u, next, time.Now()); err != nil {
		return err
	}
	first := r.replica.view == 0
	r.replica = next
	r.hub.Publish(next.state)
	if first {
		close(r.settled)
	}
	return nil
}

// Sealer returns the key with which this worker node encrypts Secrets on its disk.
func (r *Remote) Sealer() *seal.Sealer { return r.sealer }
