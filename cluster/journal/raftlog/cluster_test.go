package raftlog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/suite"
	"github.com/troupe-sh/troupe/internal/must"
)

// A Journal is one server's part of the cluster's Raft datastore, and its Hub is the in-memory replica. Each change
// gets a sequence number, like etcd's revision. A write carries its leader's Epoch, which includes the Raft term.
// Settled is closed once a quorum has confirmed that a started server is up to date. suite.Set(name, value) stores a
// pod with that value.
//
// Each server has a fake disk (raftlog_test.go): lost fails all its writes, and full makes it report too little free
// space.

// network is loopback TCP that a test can partition. Writes on a cut link block.
type network struct {
	mu      sync.Mutex
	changed chan struct{}
	cut     map[[2]string]bool // from, to
}

func newNetwork() *network {
	return &network{changed: make(chan struct{}), cut: make(map[[2]string]bool)}
}

// set cuts or restores one direction of a link.
func (n *network) set(cut bool, from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[[2]string{from, to}] = cut
	close(n.changed)
	n.changed = make(chan struct{})
}

// pass blocks while that direction of the link is cut.
func (n *network) pass(from, to string, closed <-chan struct{}) error {
	for {
		n.mu.Lock()
		cut, changed := n.cut[[2]string{from, to}], n.changed
		n.mu.Unlock()
		if !cut {
			return nil
		}
		select {
		case <-changed:
		case <-closed:
			return net.ErrClosed
		}
	}
}

// port is a server's Stream on the network.
type port struct {
	net.Listener
	network *network
	name    string
	names   func(address string) string
}

func (p *port) Dial(address string, within time.Duration) (net.Conn, error) {
	conn, err := net.DialTimeout("tcp", address, within)
	if err != nil {
		return nil, err
	}
	return p.network.link(conn, p.name, p.names(address)), nil
}

func (n *network) link(conn net.Conn, own, other string) net.Conn {
	return &link{Conn: conn, network: n, own: own, other: other, closed: make(chan struct{})}
}

// link is the dialer's end, through which both directions pass.
type link struct {
	net.Conn
	network    *network
	own, other string

	once   sync.Once
	closed chan struct{}

	mu       sync.Mutex
	deadline time.Time
}

func (l *link) SetDeadline(t time.Time) error {
	l.mu.Lock()
	l.deadline = t
	l.mu.Unlock()
	return l.Conn.SetDeadline(t)
}

// deadlinePassed returns a channel that is closed at the link's deadline.
func (l *link) deadlinePassed() (<-chan struct{}, func()) {
	l.mu.Lock()
	deadline := l.deadline
	l.mu.Unlock()
	ctx, cancel := context.Background(), context.CancelFunc(func() {})
	if !deadline.IsZero() {
		ctx, cancel = context.WithDeadline(ctx, deadline)
	}
	late := make(chan struct{})
	stop := context.AfterFunc(ctx, func() { close(late) })
	return late, func() { stop(); cancel() }
}

func (l *link) wait(from, to string) error {
	late, cancel := l.deadlinePassed()
	defer cancel()
	gone := make(chan struct{})
	stop := make(chan struct{})
	defer close(stop)
	go func() {
		select {
		case <-late:
		case <-l.closed:
		case <-stop:
		}
		close(gone)
	}()
	if err := l.network.pass(from, to, gone); err != nil {
		return os.ErrDeadlineExceeded
	}
	return nil
}

func (l *link) Write(data []byte) (int, error) {
	if err := l.wait(l.own, l.other); err != nil {
		return 0, err
	}
	return l.Conn.Write(data)
}

func (l *link) Read(data []byte) (int, error) {
	n, err := l.Conn.Read(data)
	if waited := l.wait(l.other, l.own); waited != nil {
		return 0, waited
	}
	return n, err
}

func (l *link) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Conn.Close()
}

// cluster is some servers in one process.
type cluster struct {
	t       testing.TB
	dir     string // created first, so that it is removed after the servers stop
	network *network
	log     *slog.Logger
	change  func(*Options)

	mu      sync.Mutex
	servers []*server
	where   map[string]string // server names by address
}

type server struct {
	*Journal
	name    string
	dir     string
	address string
	disk    *disk
	alive   bool
}

// newCluster returns a cluster without servers. change may be nil.
func newCluster(t testing.TB, change func(*Options)) *cluster {
	t.Helper()
	c := &cluster{
		t: t, dir: t.TempDir(), network: newNetwork(), log: testLog(t), change: change, where: make(map[string]string),
	}
	t.Cleanup(func() {
		for _, s := range c.all() {
			if s.Journal != nil {
				if err := s.crash(); err != nil {
					t.Error(err)
				}
			}
		}
	})
	return c
}

func (c *cluster) all() []*server {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.servers)
}

// known implements Options.Known. It reports each server's address and liveness, as node discovery does.
func (c *cluster) known() []KnownServer {
	c.mu.Lock()
	defer c.mu.Unlock()
	var known []KnownServer
	for _, s := range c.servers {
		if s.Journal != nil {
			known = append(known, KnownServer{ID: string(s.id), Address: s.address, Alive: s.alive})
		}
	}
	return known
}

func (c *cluster) name(address string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.where[address]
}

// hosts counts the loopback addresses that were assigned to servers.
var hosts atomic.Uint32

// server creates a server with its own directory.
func (c *cluster) server() *server {
	c.mu.Lock()
	defer c.mu.Unlock()
	name := fmt.Sprint("s", len(c.servers)+1)
	s := &server{name: name, dir: filepath.Join(c.dir, name), disk: &disk{}}
	c.servers = append(c.servers, s)
	return s
}

// options listens at s's address, or at a new one, and returns the options for opening s.
func (c *cluster) options(s *server, join bool) Options {
	c.t.Helper()
	at := s.address
	if at == "" { // a unique IP, so that the port stays free while the server is down
		n := hosts.Add(1)
		at = fmt.Sprintf("127.100.%d.%d:0", 1+n/250%250, 1+n%250)
	}
	listener, err := net.Listen("tcp", at)
	if err != nil {
		c.t.Fatal(err)
	}
	c.mu.Lock()
	s.address = listener.Addr().String()
	c.where[s.address] = s.name
	c.mu.Unlock()
	room := DefaultRoom()
	room.Reserve = 1 << 20 // it is on the real disk
	room.Stat = s.disk.stat
	o := Options{
		Dir: s.dir, Decode: suite.Decode, Log: c.log.With("on", s.name), Cluster: "test", Join: join,
		Stream:  &port{listener, c.network, s.name, c.name},
		Address: s.address, Known: c.known, Heartbeat: time.Second, StableTime: 100 * time.Millisecond,
		Room: room, SegmentSize: 256 << 10,
	}
	if c.change != nil {
		c.change(&o)
	}
	return o
}

// open starts or restarts s. With join, a new server waits to be added instead of bootstrapping a cluster.
func (c *cluster) open(s *server, join bool) error {
	j, err := open(c.options(s, join), s.disk.prepare)
	if err != nil {
		return err
	}
	c.mu.Lock()
	s.Journal, s.alive = j, true
	c.mu.Unlock()
	return nil
}

// start opens n servers that all vote.
func (c *cluster) start(n int) {
	c.t.Helper()
	for i := range n {
		s := c.server()
		must.Succeed(c.t, c.open(s, i > 0))
		if i > 0 {
			c.add(s)
		}
	}
	must.Eventually(c.t, waitTimeout, "all have a vote", func() bool { return len(c.leader().voters()) == n })
	// The leader counts a promotion before any other server has stored it.
	must.Eventually(c.t, waitTimeout, "every server knows all voters", func() bool {
		return !slices.ContainsFunc(c.all(), func(s *server) bool { return len(s.voters()) != n })
	})
}

// add adds s to the Raft configuration, retrying until the leader accepts it.
func (c *cluster) add(s *server) {
	c.t.Helper()
	must.Eventually(c.t, waitTimeout, "the server is added", func() bool { return c.join(s.ID(), s.address) == nil })
}

// crash stops the server without a leadership transfer.
func (s *server) crash() error {
	var err error
	s.closeOnce.Do(func() { err = s.shutdown() })
	return err
}

func (c *cluster) kill(s *server) {
	c.t.Helper()
	must.Succeed(c.t, s.crash())
	c.mu.Lock()
	s.alive = false
	c.mu.Unlock()
}

// leader waits for a leader among the running, connected servers.
func (c *cluster) leader() *server {
	c.t.Helper()
	var leader *server
	must.Eventually(c.t, waitTimeout, "a leader is elected", func() bool {
		for _, s := range c.all() {
			if s.Journal == nil || s.isClosed() {
				continue
			}
			ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
			err := s.VerifyLeader(ctx)
			cancel()
			if err == nil {
				leader = s
				return true
			}
		}
		return false
	})
	return leader
}

// onLeader runs f on the leader, and retries if leadership was lost.
func (c *cluster) onLeader(f func(l *server) error) error {
	c.t.Helper()
	var err error
	must.Eventually(c.t, waitTimeout, "the leader answers", func() bool {
		err = f(c.leader())
		return !errors.Is(err, journal.ErrNotLeader) && !errors.Is(err, journal.ErrUnknownOutcome)
	})
	return err
}

// remove and join ask the leader.
func (c *cluster) remove(id string) error {
	return c.onLeader(func(l *server) error { return l.RemoveServer(c.t.Context(), id) })
}

func (c *cluster) join(id, address string) error {
	return c.onLeader(func(l *server) error { return l.AddServer(c.t.Context(), id, address) })
}

// followers returns the running servers other than leader.
func (c *cluster) followers(leader *server) []*server {
	var others []*server
	for _, s := range c.all() {
		if s != leader && s.Journal != nil && !s.isClosed() {
			others = append(others, s)
		}
	}
	return others
}

// write sets an object on the leader, retrying until it is acknowledged.
func (c *cluster) write(name, value string) {
	c.t.Helper()
	must.Eventually(c.t, waitTimeout, "a write is acknowledged", func() bool {
		l := c.leader()
		return l.propose(c.t.Context(), suite.Set(name, value)) == nil
	})
}

// announced returns the last leadership sent to listeners.
func (s *server) announced() journal.Leadership {
	s.notifier.mu.Lock()
	defer s.notifier.mu.Unlock()
	return s.notifier.leadership.value
}

// propose writes through s as its registry would.
func (s *server) propose(ctx context.Context, changes ...journal.Change) error {
	now := s.announced()
	if !now.Leader {
		return journal.ErrNotLeader
	}
	return s.Journal.Propose(ctx, journal.Entry{
		Epoch: now.Epoch, Base: s.Hub().Seq(), Time: time.Now().UnixNano(), Changes: changes,
	})
}

// read returns the read index of the server that pickServer selects. It retries, because leadership may change.
func (c *cluster) read(pickServer func() *server) (seq uint64) {
	c.t.Helper()
	must.Eventually(c.t, waitTimeout, "a read", func() bool {
		var err error
		seq, err = pickServer().ReadIndex(c.t.Context())
		return err == nil
	})
	return seq
}

// awaitConverged waits until all running servers have the leader's state.
func (c *cluster) awaitConverged() {
	c.t.Helper()
	seq := c.read(c.leader)
	for _, s := range c.all() {
		if s.Journal == nil || s.isClosed() {
			continue
		}
		ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
		err := s.Hub().Reached(ctx, seq)
		cancel()
		must.Succeed(c.t, err)
	}
}

// expectValue fails unless s has the object with that value.
func (s *server) expectValue(t *testing.T, name, value string) {
	t.Helper()
	r, ok := s.Hub().Get(suite.Pod(name))
	if !ok || string(r.Value) != value {
		t.Errorf("%s shows %v of %s, want %s", s.name, r, name, value)
	}
}

const waitTimeout = 3 * time.Minute

func TestThreeServersSurviveTheLossOfAnyOne(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(3)
	for i, lost := range c.all() {
		name := fmt.Sprint("before-", i)
		c.write(name, "1")
		c.kill(lost)
		c.leader().expectValue(t, name, "1")
		c.write(fmt.Sprint("during-", i), "1")
		must.Succeed(t, c.open(lost, false))
		c.awaitConverged()
		lost.expectValue(t, fmt.Sprint("during-", i), "1")
	}
}

func TestReadsOnEveryServer(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(3)
	for i := range 20 {
		c.write("a", fmt.Sprint(i))
		for _, s := range c.all() {
			must.Succeed(t, s.Hub().Reached(t.Context(), c.read(func() *server { return s })))
			s.expectValue(t, "a", fmt.Sprint(i))
		}
	}
	l := c.leader()
	for _, s := range c.followers(l) {
		if err := s.VerifyLeader(t.Context()); !errors.Is(err, journal.ErrNotLeader) {
			t.Errorf("follower %s returned %v, want ErrNotLeader", s.name, err)
		}
		await(t, s.Settled(), "settled replica")
	}
}

func TestFiveServersSurviveTheLossOfTwo(t *testing.T) {
	t.Parallel()
	c := newCluster(t, func(o *Options) { o.Known = nil })
	c.start(5)
	c.write("a", "1")
	c.kill(c.leader())
	c.kill(c.leader())
	c.leader().expectValue(t, "a", "1")
	c.write("b", "1")
	c.awaitConverged()
}

// watcher reads a server's hub as a client's watch does, through restarts of
// the server.
type watcher struct {
	server *server
	cursor *journal.Cursor
	hub    *journal.Hub
	upTo   uint64
	seen   []string
}

func (w *watcher) read(t *testing.T) {
	t.Helper()
	if hub := w.server.Hub(); hub != w.hub {
		w.hub = hub
		w.cursor = hub.Subscribe(w.upTo, func() {}, "pods")
	}
	changes, upTo, err := w.cursor.Next(100_000)
	must.Succeed(t, err)
	for _, change := range changes {
		if change.Seq <= w.upTo {
			t.Fatalf("%s: change %d after %d", w.server.name, change.Seq, w.upTo)
		}
		w.upTo = change.Seq
		w.seen = append(w.seen, fmt.Sprintf("%s@%d", change.New.Key.Name, change.Seq))
	}
	w.upTo = max(w.upTo, upTo)
}

// All servers are restarted in turn, and one leader dies, while clients write.
func TestARollingRestartKeepsEachWriteOnce(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(3)
	var watchers []*watcher
	for _, s := range c.all() {
		watchers = append(watchers, &watcher{server: s})
	}
	ctx, stop := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	acknowledged := make([][]string, 3)
	for i := range acknowledged {
		writing.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				time.Sleep(time.Millisecond)
				name := fmt.Sprint(i, "-", n)
				for _, s := range c.all() {
					c.mu.Lock()
					j := s.Journal
					c.mu.Unlock()
					if (&server{Journal: j}).propose(t.Context(), suite.Set(name, "x")) == nil {
						acknowledged[i] = append(acknowledged[i], name)
						break
					}
				}
			}
		})
	}
	for _, s := range c.all() {
		c.write("progress-"+s.name, "x")
		must.Succeed(t, s.Close())
		must.Succeed(t, c.open(s, false))
		await(t, s.Settled(), "settled replica")
		for _, w := range watchers {
			w.read(t)
		}
	}
	l := c.leader()
	c.kill(l)
	c.write("after", "x")
	must.Succeed(t, c.open(l, false))
	await(t, l.Settled(), "settled replica")
	stop()
	writing.Wait()
	c.awaitConverged()
	for _, w := range watchers {
		w.read(t)
		if !slices.Equal(w.seen, watchers[0].seen) {
			t.Errorf("%s saw other changes than %s", w.server.name, watchers[0].server.name)
		}
	}
	if last := l.Hub().Seq(); uint64(len(watchers[0].seen)) != last {
		t.Errorf("watchers saw %d changes of %d", len(watchers[0].seen), last)
	}
	n := 0
	for _, names := range acknowledged {
		for _, name := range names {
			n++
			if _, ok := l.Hub().Get(suite.Pod(name)); !ok {
				t.Errorf("%s was acknowledged and is lost", name)
			}
		}
	}
	if n == 0 {
		t.Error("nothing was written meanwhile")
	}
	t.Logf("%d writes acknowledged", n)
}

// setLinksCut cuts or restores s's outbound and inbound links.
func (c *cluster) setLinksCut(s *server, out, in bool) {
	for _, other := range c.all() {
		if other != s {
			c.network.set(out, s.name, other.name)
			c.network.set(in, other.name, s.name)
		}
	}
}

func TestAPartitionedLeaderNeitherWritesNorReads(t *testing.T) {
	t.Parallel()
	for name, cut := range map[string]struct{ out, in bool }{
		"both ways": {true, true}, "nothing goes out": {true, false}, "nothing comes in": {false, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, nil)
			c.start(3)
			c.write("a", "old")
			old := c.leader()
			epoch := old.announced().Epoch
			c.setLinksCut(old, cut.out, cut.in)
			c.write("a", "new")
			if seq, err := old.ReadIndex(t.Context()); err == nil {
				if err := old.Hub().Reached(t.Context(), seq); err == nil {
					old.expectValue(t, "a", "new")
				}
			}
			err := old.Journal.Propose(t.Context(), journal.Entry{
				Epoch: epoch, Base: old.Hub().Seq(), Changes: []journal.Change{suite.Set("a", "stale")},
			})
			if err == nil {
				t.Error("the old leader has written")
			}
			c.setLinksCut(old, false, false)
			c.awaitConverged()
			old.expectValue(t, "a", "new")
			if e := old.Hub().Snapshot().Epoch(); !epoch.Before(e) {
				t.Errorf("epoch %v after %v, want a later one", e, epoch)
			}
		})
	}
}

// A re-elected leader cannot write proposals from its earlier term.
func TestAReelectedLeaderRejectsItsEarlierEpoch(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(3)
	c.write("a", "1")
	l := c.leader()
	before := l.announced().Epoch
	refused := false
	must.Eventually(t, waitTimeout, "the first leader is re-elected and writes", func() bool {
		if other := c.leader(); other != l {
			if err := other.TransferLeadership(t.Context()); err != nil {
				t.Log(err)
			}
			return false
		}
		now := l.announced().Epoch
		if !before.Before(now) {
			if err := l.TransferLeadership(t.Context()); err != nil {
				t.Log(err)
			}
			return false
		}
		e := journal.Entry{Epoch: before, Base: l.Hub().Seq(), Changes: []journal.Change{suite.Set("a", "stale")}}
		err := l.Journal.Propose(t.Context(), e)
		if err == nil {
			t.Fatal("a write with the earlier epoch succeeded")
		}
		refused = refused || errors.Is(err, journal.ErrRefused)
		return refused && l.propose(t.Context(), suite.Set("a", "2")) == nil
	})
	c.awaitConverged()
	for _, s := range c.all() {
		s.expectValue(t, "a", "2")
		if e := s.Hub().Snapshot().Epoch(); !before.Before(e) || e != l.Hub().Snapshot().Epoch() {
			t.Errorf("%s applied epoch %v, after %v", s.name, e, before)
		}
	}
}

func TestAServerBehindCompactionGetsASnapshot(t *testing.T) {
	t.Parallel()
	c := newCluster(t, func(o *Options) { o.SnapshotBytes = 200 << 10 })
	c.start(3)
	c.write("a", "1")
	lagging := c.followers(c.leader())[0]
	last, err := lagging.logOnDisk().LastIndex()
	must.Succeed(t, err)
	c.kill(lagging)
	for i := range 100 {
		changes := make([]journal.Change, 1000)
		for n := range changes {
			changes[n] = suite.Set(fmt.Sprint(n%500), fmt.Sprint(i, "-", n))
		}
		must.Eventually(t, waitTimeout, "a batch is acknowledged", func() bool { return c.leader().propose(t.Context(), changes...) == nil })
	}
	l := c.leader()
	must.Eventually(t, waitTimeout, "the log is compacted", func() bool {
		first, err := l.logOnDisk().FirstIndex()
		must.Succeed(t, err)
		return first > last+1
	})
	must.Succeed(t, c.open(lagging, false))
	await(t, lagging.Settled(), "settled replica")
	c.awaitConverged()
	// Object 499 was last written by change 999 of batch 99.
	lagging.expectValue(t, "499", "99-999")
	// The snapshot includes the watch history.
	from := lagging.Hub().Seq() - 5000
	changes, _, err := lagging.Hub().Subscribe(from, func() {}, "pods").Next(10_000)
	must.Succeed(t, err)
	if len(changes) != 5000 || changes[0].Old == nil {
		t.Errorf("%d changes since %d, want 5000 with their old objects", len(changes), from)
	}
}

// logOnDisk is the log's store.
func (s *server) logOnDisk() *diskLog { return s.Journal.wal }

func TestAFollowerWhoseDiskFails(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(3)
	broken := c.followers(c.leader())[0]
	broken.disk.lost.Store(true)
	for i := range 20 {
		c.write(fmt.Sprint(i), "x")
	}
	broken.disk.lost.Store(false)
	c.awaitConverged()
	broken.expectValue(t, "19", "x")
}

func (c *cluster) addresses(on *server) map[string]string {
	found := make(map[string]string)
	for _, s := range on.Servers() {
		found[s.ID] = s.Address
	}
	return found
}

// awaitAddresses waits until the leader's configuration has every server's current address.
func (c *cluster) awaitAddresses() {
	c.t.Helper()
	must.Eventually(c.t, waitTimeout, "the leader has the current addresses", func() bool {
		found := c.addresses(c.leader())
		for _, s := range c.all() {
			if found[s.ID()] != s.address {
				return false
			}
		}
		return true
	})
}

func TestALeaderWithAFullDiskLetsAnotherLead(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(3)
	c.write("a", "1")
	full := c.leader()
	full.disk.full.Store(true)
	must.Eventually(t, waitTimeout, "another server leads", func() bool { return c.leader() != full })
	c.write("b", "1")
	c.awaitConverged()
	full.expectValue(t, "b", "1")
}

func TestServersComeBackAtOtherAddresses(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(3)
	c.write("a", "1")
	move := func(moving ...*server) {
		for _, s := range moving {
			c.kill(s)
			s.address = ""
		}
		for _, s := range moving {
			must.Succeed(t, c.open(s, false))
		}
		c.awaitAddresses()
		c.write("a", "2")
		c.awaitConverged()
	}
	l := c.leader()
	move(c.followers(l)[0])
	move(c.leader())
	move(c.all()...)
	// Without Options.Known, AddServer updates the address.
	c.change = func(o *Options) { o.Known = nil }
	for _, s := range c.all() {
		must.Succeed(t, s.Close())
		must.Succeed(t, c.open(s, false))
	}
	s := c.followers(c.leader())[0]
	c.kill(s)
	s.address = ""
	must.Succeed(t, c.open(s, false))
	c.add(s)
	c.awaitAddresses()
	c.awaitConverged()
}

func TestASingleNodeJournalGrowsToThreeServers(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	first := c.server()
	j, err := open(Options{Dir: first.dir, Decode: suite.Decode, Log: testLog(t), Room: Room{Percent: 1, Most: 64 << 20, Reserve: 1 << 20}}, nil)
	must.Succeed(t, err)
	must.Succeed(t, suite.Propose(t, j, suite.Led(t, j), suite.Set("a", "alone")))
	id := j.ID()
	must.Succeed(t, j.Close())
	must.Succeed(t, c.open(first, false))
	if first.ID() != id {
		t.Errorf("the server's ID changed to %s, want %s", first.ID(), id)
	}
	c.awaitAddresses()
	for range 2 {
		s := c.server()
		must.Succeed(t, c.open(s, true))
		c.add(s)
	}
	must.Eventually(t, waitTimeout, "all have a vote", func() bool { return len(c.leader().voters()) == 3 })
	c.kill(first)
	c.leader().expectValue(t, "a", "alone")
	c.write("b", "1")
	// Opening it as a single node is refused, because it would never have a quorum.
	_, err = Open(Options{Dir: first.dir, Decode: suite.Decode, Log: testLog(t)})
	expectError(t, err, "3 servers")
}

func expectError(t *testing.T, err error, what string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), what) {
		t.Errorf("got %v, want %q", err, what)
	}
}

func TestDeadServersAreRemoved(t *testing.T) {
	t.Parallel()
	c := newCluster(t, func(o *Options) { o.DeadTime = 200 * time.Millisecond })
	c.start(4)
	dead := c.followers(c.leader())[0]
	c.kill(dead)
	must.Eventually(t, waitTimeout, "the dead one is removed", func() bool { return len(c.leader().Servers()) == 3 })
	c.write("a", "1")
	// None of three servers is removed, because two would tolerate no failure.
	c.kill(c.followers(c.leader())[0])
	c.write("a", "2")
	must.Eventually(t, waitTimeout, "autopilot reports one server as unhealthy", func() bool {
		unhealthy := 0
		for _, s := range c.leader().Servers() {
			if !s.Healthy && time.Since(s.StableSince) > time.Second {
				unhealthy++
			}
		}
		return unhealthy == 1
	})
	if n := len(c.leader().Servers()); n != 3 {
		t.Errorf("%d servers, want 3", n)
	}
	// The removed server can be added again.
	must.Succeed(t, c.open(dead, false))
	c.add(dead)
	c.awaitConverged()
	dead.expectValue(t, "a", "2")
}

// With one of three servers dead, removing the live follower would leave one of two. The dead server must go first.
func TestRemoveServerPreservesQuorum(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(3)
	l := c.leader()
	others := c.followers(l)
	expectError(t, c.remove("nobody"), "the servers are")
	c.kill(others[0])
	expectError(t, c.remove(others[1].ID()), "quorum would be lost")
	must.Succeed(t, c.remove(others[0].ID()))
	must.Succeed(t, c.remove(others[1].ID()))
	expectError(t, c.remove(l.ID()), "the only voter")
	c.write("a", "1")
}

func TestServerIdentityIsVerified(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(3)
	follower := c.followers(c.leader())[0]
	expectError(t, c.join("", follower.address), "an ID and an address are required")
	expectError(t, c.join("other", follower.address), "this is server "+follower.ID())
	expectError(t, c.join("other", "127.0.0.1:1"), "cannot connect to it")

	// A directory that was copied. The ballot file holds the server's ID.
	twin := c.server()
	must.Succeed(t, os.MkdirAll(twin.dir, 0o700))
	ballot, err := os.ReadFile(filepath.Join(follower.dir, "ballot"))
	must.Succeed(t, err)
	must.Succeed(t, os.WriteFile(filepath.Join(twin.dir, "ballot"), ballot, 0o600))
	c.change = func(o *Options) { o.HasPeers = true }
	must.Succeed(t, c.open(twin, true))
	expectError(t, c.join(twin.ID(), twin.address), "two servers have the same ID")
	c.kill(twin)

	// A server of another cluster with the same name, and then with another name.
	other := newCluster(t, func(o *Options) { o.Known = nil })
	other.start(1)
	foreign := other.all()[0]
	expectError(t, c.join(foreign.ID(), foreign.address), "different histories")
	other.kill(foreign)
	other.change = func(o *Options) { o.Cluster = "other" }
	expectError(t, other.open(foreign, false), `belongs to cluster "test", not "other"`)
	named := other.server()
	must.Succeed(t, other.open(named, true))
	expectError(t, c.join(named.ID(), named.address), `belongs to cluster "other"`)
	// A server that was created to join does not bootstrap its own cluster.
	other.kill(named)
	expectError(t, other.open(named, false), "was never added")
}

// Responses from non-voters, or to earlier requests, do not confirm leadership. The leader "self" is in term 7, and
// needs one of b and c. recordResponse takes the latest read ID at the time of sending, and whether the follower
// accepted the entries.
func TestOnlyFreshVoterResponsesConfirmLeadership(t *testing.T) {
	t.Parallel()
	p := newProgressTracker()
	voters := func() ([]raft.ServerID, error) { return []raft.ServerID{"self", "b", "c"}, nil }
	confirmed := func(readID uint64) bool {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		return p.waitForQuorum(ctx, readID, 7, "self", voters) == nil
	}
	heartbeat := &raft.AppendEntriesRequest{Term: 7}
	sent := p.lastReadID()
	readID := p.nextReadID()
	p.recordResponse("b", sent, heartbeat, true) // already in flight
	if confirmed(readID) {
		t.Error("a response to an earlier request confirmed leadership")
	}
	p.recordResponse("d", p.lastReadID(), heartbeat, true)
	if confirmed(readID) {
		t.Error("a non-voter confirmed leadership")
	}
	p.recordResponse("c", p.lastReadID(), &raft.AppendEntriesRequest{Term: 6}, true)
	if confirmed(readID) {
		t.Error("a response in an earlier term confirmed leadership")
	}
	// A follower that rejects the entries still acknowledges the leader's term.
	p.recordResponse("b", p.lastReadID(), heartbeat, false)
	if !confirmed(readID) {
		t.Error("a quorum did not confirm leadership")
	}
	if confirmed(p.nextReadID()) {
		t.Error("a new read was confirmed without a new response")
	}
}

func TestWatchLeaderReportsChangesInOrder(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(3)
	follower := c.followers(c.leader())[0]
	leaders := make(chan string, 100)
	follower.WatchLeader(func(id, _ string) { leaders <- id })
	l := c.leader()
	for id := await(t, leaders, "leader"); id != l.ID(); id = await(t, leaders, "leader") {
	}
	must.Eventually(t, waitTimeout, "leadership is transferred", func() bool {
		err := l.TransferLeadership(t.Context())
		return err == nil || errors.Is(err, journal.ErrNotLeader)
	})
	next := c.leader()
	for id := await(t, leaders, "leader"); id != next.ID(); id = await(t, leaders, "leader") {
	}
	if id, address := follower.Leader(); id != next.ID() || address != next.address {
		t.Errorf("%s at %s leads, want %s at %s", id, address, next.ID(), next.address)
	}
	if err := follower.TransferLeadership(t.Context()); follower != next && !errors.Is(err, journal.ErrNotLeader) {
		t.Errorf("transfer on a follower: got %v, want ErrNotLeader", err)
	}
}

// A restarted server replays its state from disk (Recalled), but only a quorum can confirm that the state is up to
// date (Settled).
func TestNothingIsSettledWithoutAMajority(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.start(3)
	c.write("a", "1")
	c.awaitConverged()
	for _, s := range c.all() {
		c.kill(s)
	}
	s := c.all()[0]
	must.Succeed(t, c.open(s, false))
	if !s.Recalled() {
		t.Error("the state was not replayed from disk")
	}
	s.expectValue(t, "a", "1")
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	select {
	case <-s.Settled():
		t.Error("one of three servers reports that it is up to date")
	case <-ctx.Done():
	}
	if _, err := s.ReadIndex(t.Context()); !errors.Is(err, journal.ErrNotLeader) {
		t.Errorf("a read without a quorum: got %v, want ErrNotLeader", err)
	}
	must.Succeed(t, c.open(c.all()[1], false))
	await(t, s.Settled(), "settled replica")
	s.expectValue(t, "a", "1")
	c.write("a", "2")
	c.awaitConverged()
	s.expectValue(t, "a", "2")
}

// Local replay matches what Raft applies later, however old the last snapshot is.
func TestARestartReplaysAppliedEntries(t *testing.T) {
	t.Parallel()
	c := newCluster(t, func(o *Options) { o.SnapshotBytes = 4 << 10 })
	c.start(3)
	for round := range 3 {
		for i := range 40 {
			c.write(fmt.Sprint("k", i%7), fmt.Sprint(round, i, strings.Repeat("x", 100)))
		}
		c.awaitConverged()
		before := c.all()[0].Hub().Snapshot()
		for _, s := range c.all() {
			c.kill(s)
		}
		for _, s := range c.all() {
			must.Succeed(t, c.open(s, false))
			if now := s.Hub().Snapshot(); now.Seq() != before.Seq() || now.Len() != before.Len() {
				t.Errorf("%s recalls change %d and %d objects, had %d and %d", s.ID(), now.Seq(), now.Len(), before.Seq(), before.Len())
			}
		}
		c.write("after", fmt.Sprint(round))
		c.awaitConverged()
	}
	// A torn applied index is ignored.
	s := c.all()[0]
	c.kill(s)
	must.Succeed(t, os.WriteFile(filepath.Join(s.dir, "applied"), []byte("torn by a cr"), 0o600))
	must.Succeed(t, c.open(s, false))
	await(t, s.Settled(), "settled replica")
	c.awaitConverged()
}
