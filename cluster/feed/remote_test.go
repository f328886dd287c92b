package feed_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/podrefs"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/ingressindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

// A feed is the stream by which a server keeps a worker node's replica current. It starts with a base (a full
// snapshot), followed by changes and bookmarks. The worker saves them in a checkpoint file. In these tests, h is the
// committed state, s a server and m a worker. A server sees changes of h only after publish.
//
// A hub is a node's in-memory replica, and a bookmark is an update without changes. A Position is a sequence number,
// like etcd's revision, and an epoch: the leader's Raft term, and an incarnation that each restore raises. A worker is
// Settled once it has a usable replica, from its checkpoint or a server. It is Current while it hears from a server
// that knows a leader.
//
// The helpers node(name, podCIDR), pod(name, node) and service(namespace, name) are in feed_test.go.

// history is the cluster's committed state. It starts empty, in incarnation 1 and term 1. Its sealer encrypts Secrets
// at rest.
type history struct {
	t      testing.TB
	sealer *seal.Sealer
	term   uint64
	state  *journal.State
}

func newHistory(t testing.TB) *history {
	sealer, err := seal.Load(filepath.Join(t.TempDir(), "key"))
	if err != nil {
		t.Fatal(err)
	}
	h := &history{t: t, sealer: sealer, term: 1}
	h.state = journal.NewState(sealer.Decoder(api.Decode))
	return h
}

// set creates or updates the objects in one transaction. Each takes the next sequence number.
func (h *history) set(objects ...api.Object) {
	h.t.Helper()
	var changes []journal.Change
	for _, o := range objects {
		changes = append(changes, h.change(o))
	}
	h.apply(changes...)
}

func (h *history) change(o api.Object) journal.Change {
	value, err := api.Encode(o)
	if err != nil {
		h.t.Fatal(err)
	}
	return journal.Change{Key: api.KeyOf(o), Value: h.sealer.Seal(api.KeyOf(o), value), Index: api.Indexes(o)}
}

func (h *history) remove(objects ...api.Object) {
	h.t.Helper()
	var changes []journal.Change
	for _, o := range objects {
		changes = append(changes, journal.Change{Key: api.KeyOf(o)})
	}
	h.apply(changes...)
}

func (h *history) apply(changes ...journal.Change) {
	h.t.Helper()
	next, err := h.state.Apply(h.term, journal.Entry{
		Epoch: journal.Epoch{Incarnation: h.state.Incarnation(), Term: h.term}, Base: h.state.Seq(), Changes: changes,
	})
	if err != nil {
		h.t.Fatal(err)
	}
	h.state = next
}

// restore installs an old state in the next incarnation, at the sequence number past.
func (h *history) restore(to *journal.State, past uint64) {
	h.t.Helper()
	var records []journal.Placed
	for _, r := range everything(to) {
		records = append(records, journal.Placed{Change: journal.Change{Key: r.Key, Value: r.Value, Index: r.Index}, Seq: r.Seq})
	}
	empty := journal.NewState(h.sealer.Decoder(api.Decode))
	next, err := empty.Replace(journal.Epoch{Incarnation: h.state.Incarnation() + 1, Term: h.term}, past, records)
	if err != nil {
		h.t.Fatal(err)
	}
	h.state = next
}

func everything(s *journal.State) (all []*journal.Record) {
	for _, resource := range []string{"configmaps", "endpointslices.discovery.k8s.io", "events", "namespaces", api.NetworkPolicies, "nodes", "pods", "secrets", "services"} {
		all = append(all, s.List(resource, "")...)
	}
	return all
}

// server is a feed server on an in-memory listener.
type server struct {
	address string
	hub     *journal.Hub
	leader  atomic.Pointer[string]
	removed atomic.Bool // applies to every caller
	feed    *feed.Server
	grpc    *grpc.Server
	listen  *bufconn.Listener
	links   links
	log     lines
}

// links are connections that tests can cut.
type links struct {
	mu   sync.Mutex
	open []net.Conn
	sent atomic.Int64 // bytes sent to the nodes
	// Locking reading blocks the nodes' reads.
	reading sync.RWMutex
}

func (l *links) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.open {
		_ = c.Close()
	}
	l.open = nil
}

type countingConn struct {
	net.Conn
	links *links
}

func (c countingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.links.reading.RLock()
	defer c.links.reading.RUnlock()
	c.links.sent.Add(int64(n))
	return n, err
}

const bookmarkInterval = 20 * time.Millisecond

// serve starts a feed server whose replica has the current state. The server reports a leader at 10.0.0.1:7420, which
// is never dialed. Mark is the interval between its bookmarks, and Patience is how long a send may block.
func (h *history) serve(address string, bookmarkInterval time.Duration) *server {
	s := &server{address: address, hub: journal.NewHub(h.state), listen: bufconn.Listen(256 << 10)}
	leader := "10.0.0.1:7420"
	s.leader.Store(&leader)
	s.feed = feed.NewServer(feed.ServerConfig{
		Selectors: []feed.Selector{ingressindex.FeedSelector()},
		Log:       slog.New(slog.NewTextHandler(io.MultiWriter(&s.log, h.t.Output()), nil)), Hub: s.hub, Open: h.sealer.Open, Mark: bookmarkInterval,
		Patience: max(100*bookmarkInterval, 2*time.Second),
		Leader:   func() string { return *s.leader.Load() },
		Caller: func(ctx context.Context) (string, error) {
			md, _ := metadata.FromIncomingContext(ctx)
			if names := md.Get("machine"); len(names) == 1 {
				if s.removed.Load() {
					return "", fmt.Errorf("%w: its node is gone", feed.ErrRemoved)
				}
				return names[0], nil
			}
			return "", status.Error(codes.Unauthenticated, "no machine")
		},
	})
	s.grpc = grpc.NewServer()
	messages.RegisterFeedsServer(s.grpc, s.feed)
	go func() { _ = s.grpc.Serve(s.listen) }()
	h.t.Cleanup(func() {
		s.feed.Close()
		s.grpc.Stop()
	})
	return s
}

// dial connects as the node named machine. A header takes the place of the client certificate.
func (s *server) dial(machine string, overrides ...grpc.DialOption) (*grpc.ClientConn, error) {
	as := func(ctx context.Context) context.Context {
		return metadata.AppendToOutgoingContext(ctx, "machine", machine)
	}
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			c, err := s.listen.DialContext(ctx)
			if err != nil {
				return nil, err
			}
			s.links.mu.Lock()
			s.links.open = append(s.links.open, c)
			s.links.mu.Unlock()
			return countingConn{c, &s.links}, nil
		}),
		grpc.WithStreamInterceptor(func(ctx context.Context, d *grpc.StreamDesc, cc *grpc.ClientConn, method string, streamer grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			return streamer(as(ctx), d, cc, method, opts...)
		}),
	}
	return grpc.NewClient("passthrough:"+s.address, append(options, overrides...)...)
}

// worker is a worker node that follows a feed.
type worker struct {
	*feed.Remote
	t   testing.TB
	log *lines
}

// lines captures log output.
type lines struct {
	mu  sync.Mutex
	all bytes.Buffer
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all.Write(p)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all.String()
}

// config returns the settings of a worker in cluster "c", and its captured log. The worker leaves a server that is idle
// or leaderless for Silence, and waits at most PauseMost before it reconnects.
func config(t testing.TB, node, dir string, servers ...*server) (feed.RemoteConfig, *lines) {
	log := &lines{}
	return feed.RemoteConfig{
		Log:  slog.New(slog.NewTextHandler(io.MultiWriter(log, t.Output()), &slog.HandlerOptions{Level: slog.LevelDebug})).With(slog.String("node", node)),
		Node: node, Cluster: "c", Dir: dir, Decode: api.Decode, Silence: 40 * bookmarkInterval, PauseMost: 5 * bookmarkInterval,
		Servers: func() (addresses []string) {
			for _, s := range servers {
				addresses = append(addresses, s.address)
			}
			return addresses
		},
		Dial: func(address string) (*grpc.ClientConn, error) {
			for _, s := range servers {
				if s.address == address {
					return s.dial(node)
				}
			}
			return nil, errors.New("nobody is there")
		},
	}, log
}

// follow starts a worker with its checkpoint in dir. Without servers, it has only that checkpoint.
func follow(t testing.TB, node, dir string, servers ...*server) *worker {
	t.Helper()
	c, log := config(t, node, dir, servers...)
	_, err := os.Stat(filepath.Join(dir, "checkpoint")) // before Open, which may write one at any moment
	hadCheckpoint := err == nil
	r, err := feed.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	select {
	case <-r.Settled(): // by its checkpoint
	default:
		if hadCheckpoint && !expectsDamage(t) {
			t.Errorf("the worker did not start from its checkpoint: %s", log)
		}
	}
	return &worker{r, t, log}
}

// expectsDamage reports whether the running test damages checkpoints on purpose.
func expectsDamage(t testing.TB) bool { return strings.Contains(t.Name(), "Damaged") }

// awaitSync waits until m has caught up with h, and checks its replica.
func (m *worker) awaitSync(h *history, node string) {
	m.t.Helper()
	want := feed.Position{Epoch: h.state.Epoch(), Seq: h.state.Seq()}
	must.Eventually(m.t, time.Minute, fmt.Sprintf("%s is at %s (it is at %s)", node, want, m.Status().At), func() bool { return m.Status().At == want })
	m.expectView(h, node)
}

// expectView fails unless the replica has exactly the objects that node may see.
func (m *worker) expectView(h *history, node string) {
	m.t.Helper()
	if got, want := formatRecords(m.t, everything(m.Hub().Snapshot())), formatRecords(m.t, visible(m.t, h.state, node)); got != want {
		m.t.Fatalf("the replica of %s has\n%s\nwant\n%s", node, got, want)
	}
}

// visible is a naive reference implementation of a node's view of s. A node sees its own pods with their ConfigMaps and
// Secrets, and all Services, EndpointSlices, Namespaces, NetworkPolicies and Nodes. Of another Node's status it sees
// only the addresses. While a NetworkPolicy exists, it also sees a trimmed copy of every other pod that has an IP.
func visible(t testing.TB, s *journal.State, node string) []*journal.Record {
	var all []*journal.Record
	refs := map[api.Key]bool{}
	for _, r := range s.List("pods", "") {
		if p := object(t, r).(*corev1.Pod); p.Spec.NodeName == node {
			for _, key := range podrefs.SourcesOf(p) {
				refs[key] = true
			}
		}
	}
	for _, r := range everything(s) {
		switch r.Key.Resource {
		case "services", "endpointslices.discovery.k8s.io", "namespaces", api.NetworkPolicies, "nodes":
			all = append(all, r)
		case "pods":
			if p := object(t, r).(*corev1.Pod); p.Spec.NodeName == node {
				all = append(all, r)
			} else if p.Status.PodIP != "" && s.Count(api.NetworkPolicies) > 0 {
				p = p.DeepCopy()
				p.Annotations, p.Spec = nil, corev1.PodSpec{NodeName: p.Spec.NodeName, Containers: []corev1.Container{{}}}
				value, err := api.Encode(p)
				if err != nil {
					t.Fatal(err)
				}
				peer := foreign(t, r.Key, value)
				peer.Index = r.Index
				all = append(all, peer)
			}
		case "configmaps", "secrets":
			if refs[r.Key] {
				all = append(all, r)
			}
		}
	}
	for i, r := range all {
		if n, ok := object(t, r).(*corev1.Node); ok && n.Name != node {
			n = n.DeepCopy()
			n.Status = corev1.NodeStatus{Addresses: n.Status.Addresses}
			value, err := api.Encode(n)
			if err != nil {
				t.Fatal(err)
			}
			all[i] = foreign(t, r.Key, value)
		}
	}
	return all
}

// foreign builds the record of another node's object, whose sequence number is not compared.
func foreign(t testing.TB, key api.Key, value []byte) *journal.Record {
	t.Helper()
	s, err := journal.NewState(api.Decode).Apply(1, journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}, Changes: []journal.Change{{Key: key, Value: value}}})
	if err != nil {
		t.Fatal(err)
	}
	r, _ := s.Get(key)
	return r
}

func object(t testing.TB, r *journal.Record) api.Object {
	t.Helper()
	o, err := r.Object()
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// formatRecords formats the objects in full, one per line.
func formatRecords(t testing.TB, records []*journal.Record) string {
	t.Helper()
	var b strings.Builder
	for _, r := range records {
		o := object(t, r).DeepCopyObject().(api.Object)
		if p, ok := o.(*corev1.Pod); r.Key.Resource == "nodes" || ok && p.Status.PodIP != "" && p.Annotations == nil {
			o.SetResourceVersion("") // another node's object may have an older version
		}
		fmt.Fprintf(&b, "%s %s %v %.500v\n", r.Key, o.GetResourceVersion(), r.Index, strings.ReplaceAll(fmt.Sprint(o), "\n", " "))
	}
	return b.String()
}

// watcher accumulates a hub's events, and fails if one is missing, duplicated or out of order.
type watcher struct {
	t      testing.TB
	hub    *journal.Hub
	cursor *journal.Cursor
	held   map[api.Key]*journal.Record
	last   uint64
	seen   []journal.Changed
}

func watch(t testing.TB, hub *journal.Hub) *watcher {
	s := hub.Snapshot()
	w := &watcher{t: t, hub: hub, held: map[api.Key]*journal.Record{}, last: s.Seq()}
	for _, r := range everything(s) {
		w.held[r.Key] = r
	}
	w.cursor = hub.Subscribe(s.Seq(), func() {})
	return w
}

func (w *watcher) read() {
	w.t.Helper()
	for {
		changes, _, err := w.cursor.Next(3)
		if err != nil {
			w.t.Fatal(err)
		}
		for _, c := range changes {
			key := c.New
			if key == nil {
				key = c.Old
			}
			if c.Seq < w.last {
				w.t.Fatalf("change %d of %s after %d", c.Seq, key.Key, w.last)
			}
			w.last = c.Seq
			if w.held[key.Key] != c.Old {
				w.t.Fatalf("change %d of %s has the old object %v, want %v", c.Seq, key.Key, c.Old, w.held[key.Key])
			}
			if w.held[key.Key] = c.New; c.New == nil {
				delete(w.held, key.Key)
			}
		}
		w.seen = append(w.seen, changes...)
		if len(changes) < 3 {
			return
		}
	}
}

// expectComplete fails unless the events so far add up to the hub's current state.
func (w *watcher) expectComplete() {
	w.t.Helper()
	w.read()
	now := everything(w.hub.Snapshot())
	if len(now) != len(w.held) {
		w.t.Fatalf("the events yield %d objects, want %d", len(w.held), len(now))
	}
	for _, r := range now {
		if w.held[r.Key] != r {
			w.t.Fatalf("%s differs from its last event", r.Key)
		}
	}
}

// The objects.

func secret(name, value string) *corev1.Secret {
	return &corev1.Secret{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"}, ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Data: map[string][]byte{"k": []byte(value)},
	}
}

func configMap(name, value string) *corev1.ConfigMap {
	return &corev1.ConfigMap{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "ConfigMap"}, ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Data: map[string]string{"k": value},
	}
}

func namespace(name string) *corev1.Namespace {
	return &corev1.Namespace{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Namespace"}, ObjectMeta: metav1.ObjectMeta{Name: name}}
}

func slice(name string, addresses ...string) *discoveryv1.EndpointSlice {
	return &discoveryv1.EndpointSlice{
		TypeMeta: metav1.TypeMeta{APIVersion: "discovery.k8s.io/v1", Kind: "EndpointSlice"}, ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		AddressType: discoveryv1.AddressTypeIPv4, Endpoints: []discoveryv1.Endpoint{{Addresses: addresses}},
	}
}

// podWithSources returns a pod on node, with a UID derived from the number uid. It mounts each source: "x" is the
// Secret x, and "map:x" the ConfigMap x.
func podWithSources(name, node string, uid int, sources ...string) *corev1.Pod {
	p := pod(name, node)
	p.UID = types.UID(fmt.Sprint("uid-", uid))
	for _, source := range sources {
		v := corev1.Volume{Name: "v"}
		if m, ok := strings.CutPrefix(source, "map:"); ok {
			v.ConfigMap = &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: m}}
		} else {
			v.Secret = &corev1.SecretVolumeSource{SecretName: source}
		}
		p.Spec.Volumes = append(p.Spec.Volumes, v)
	}
	return p
}

// nodeWithStatus returns a Node that lists that many images. Changing the number changes a part of the status that only
// the node itself receives.
func nodeWithStatus(name, cidr string, images int) *corev1.Node {
	n := node(name, cidr)
	n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.1"}}
	for i := range images {
		n.Status.Images = append(n.Status.Images, corev1.ContainerImage{Names: []string{fmt.Sprint("image-", i)}})
	}
	return n
}

// publish brings the servers' replicas up to date with h.
func publish(h *history, servers ...*server) {
	for _, s := range servers {
		s.hub.Publish(h.state)
	}
}

func keys(w *watcher) (keys []string) {
	for _, c := range w.seen {
		if c.New != nil {
			keys = append(keys, "+"+c.New.Key.Resource+"/"+c.New.Key.Name)
		} else {
			keys = append(keys, "-"+c.Old.Key.Resource+"/"+c.Old.Key.Name)
		}
	}
	return keys
}

// expectEvents checks the events since its last call: "+pods/a" is a creation or an update, and "-pods/a" a deletion.
func (w *watcher) expectEvents(want ...string) {
	w.t.Helper()
	w.expectComplete()
	if got := keys(w); !slices.Equal(got, want) {
		w.t.Errorf("got events %v, want %v", got, want)
	}
	w.seen = nil
}

// A worker has a ConfigMap or Secret only while one of its pods references it.
func TestANodeSeesTheSourcesOfItsPods(t *testing.T) {
	h := newHistory(t)
	h.set(namespace("default"), nodeWithStatus("n1", "10.0.1.0/24", 3), nodeWithStatus("n2", "10.0.2.0/24", 3), service("default", "web"), slice("web-1", "10.0.1.2"),
		secret("token", "1"), secret("foreign", "1"), configMap("conf", "1"), podWithSources("other", "n2", 1, "foreign"))
	s := h.serve("s1", bookmarkInterval)
	m := follow(t, "n1", t.TempDir(), s)
	<-m.Settled()
	m.awaitSync(h, "n1")
	w := watch(t, m.Hub())
	wanted := feed.FromHub(m.Hub(), "n1")
	step := func(want ...string) {
		t.Helper()
		publish(h, s)
		m.awaitSync(h, "n1")
		w.expectEvents(want...)
	}

	// The Secret "none" does not exist yet. A pod and the sources that it brings along share a sequence number, and
	// their events are sorted by resource.
	h.set(podWithSources("a", "n1", 2, "token", "map:conf", "none"))
	step("+configmaps/conf", "+pods/a", "+secrets/token")
	pods, _, err := wanted.Pods()
	if err != nil || len(pods) != 1 {
		t.Fatal("want one pod, got", pods, err)
	}
	before, err := wanted.Sources(pods[0])
	if err != nil || string(before.Secrets["token"].Data["k"]) != "1" || before.ConfigMaps["conf"] == nil {
		t.Fatalf("got %+v, %v; want the pod's Secret and ConfigMap", before, err)
	}
	if r, _ := m.Hub().Get(api.KeyOf(secret("token", ""))); bytes.Contains(r.Value, []byte("Secret")) {
		t.Error("the replica has a Secret in plaintext")
	}
	h.set(secret("token", "2"), secret("foreign", "2"), secret("none", "now there"))
	step("+secrets/token", "+secrets/none")
	if after, err := wanted.Sources(pods[0]); err != nil || string(after.Secrets["token"].Data["k"]) != "2" || after.Equal(before) {
		t.Errorf("got %+v, %v; want the updated Secret", after, err)
	}
	h.set(podWithSources("b", "n1", 3, "token"), nodeWithStatus("n2", "10.0.2.0/24", 9), nodeWithStatus("n1", "10.0.1.0/24", 9))
	step("+pods/b", "+nodes/n1") // n1 does not receive n2's status
	h.remove(podWithSources("a", "n1", 2))
	// The Secret token stays, because pod b still mounts it.
	step("-configmaps/conf", "-pods/a", "-secrets/none")
	h.set(podWithSources("c", "n1", 4, "fresh"), secret("fresh", "1"), secret("fresh", "2")) // in one batch, the pod first
	step("+pods/c", "+secrets/fresh", "+secrets/fresh")
	h.remove(podWithSources("b", "n1", 3), podWithSources("c", "n1", 4), node("n2", ""), service("default", "web"))
	step("-pods/b", "-secrets/token", "-pods/c", "-secrets/fresh", "-nodes/n2", "-services/web")
	h.set(&corev1.Event{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Event"}, ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "e"}})
	step() // only a bookmark
}

func TestANodeGetsOnlyItsOwnFeed(t *testing.T) {
	h := newHistory(t)
	h.set(secret("token", "1"), podWithSources("a", "n1", 1, "token"))
	s := h.serve("s1", bookmarkInterval)
	requestFeed := func(caller, node string) error {
		conn, err := s.dial(caller)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		stream, err := messages.NewFeedsClient(conn).FollowFeed(t.Context(), &messages.FollowFeed{Node: node})
		if err == nil {
			_, err = stream.Recv()
		}
		return err
	}
	if err := requestFeed("n2", "n1"); status.Code(err) != codes.PermissionDenied {
		t.Errorf("another node's feed: got %v, want PermissionDenied", err)
	}
	if err := requestFeed("n1", "n1"); err != nil {
		t.Errorf("the node's own feed: got %v, want no error", err)
	}
	if err := requestFeed("", ""); status.Code(err) != codes.PermissionDenied { // a user's certificate has no node name
		t.Errorf("a user's request: got %v, want PermissionDenied", err)
	}
	conn, err := grpc.NewClient("passthrough:s1", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return s.listen.DialContext(ctx) }))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	stream, err := messages.NewFeedsClient(conn).FollowFeed(t.Context(), &messages.FollowFeed{Node: "n1"})
	if err == nil {
		_, err = stream.Recv()
	}
	if status.Code(err) != codes.Unauthenticated {
		t.Errorf("an anonymous request: got %v, want Unauthenticated", err)
	}
	// n2 receives none of n1's objects.
	m := follow(t, "n2", t.TempDir(), s)
	m.awaitSync(h, "n2")
}

// A server sends a removed node an empty base, so that it stops its pods and forgets its Secrets. The replica must stay
// empty after a restart.
func TestARemovedNodeEmptiesItsReplica(t *testing.T) {
	h := newHistory(t)
	n1 := node("n1", "10.0.0.0/24")
	h.set(n1, secret("token", "1"), podWithSources("a", "n1", 1, "token"))
	s := h.serve("s1", bookmarkInterval)
	dir := t.TempDir()
	m := follow(t, "n1", dir, s)
	m.awaitSync(h, "n1")
	s.removed.Store(true)
	h.remove(n1) // its pods are not gone yet
	s.hub.Publish(h.state)
	must.Eventually(t, time.Minute, "the worker is cut off", func() bool { return strings.Contains(m.log.String(), "node n1 was removed") })
	h.set(secret("token", "2"))
	s.hub.Publish(h.state)
	empty := func(m *worker) {
		t.Helper()
		must.Eventually(t, time.Minute, "the worker holds nothing", func() bool { return m.Hub().Snapshot().Len() == 0 })
		must.Eventually(t, time.Minute, "the worker logs the reason", func() bool { return strings.Contains(m.log.String(), "its node is gone") })
	}
	empty(m)
	m.Close()
	m = follow(t, "n1", dir, s)
	<-m.Settled()
	empty(m)
}

// A server that has started a second cluster knows none of the nodes, but must not make them stop their pods. The UID
// of kube-system tells the clusters apart.
func TestASecondClusterCannotRemoveANode(t *testing.T) {
	system := func(uid types.UID) *corev1.Namespace {
		return &corev1.Namespace{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Namespace"}, ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceSystem, UID: uid}}
	}
	own, second := newHistory(t), newHistory(t)
	own.set(system("own"), node("n1", "10.0.0.0/24"), podWithSources("a", "n1", 1))
	// Put the second cluster ahead, so that the worker cannot dismiss it as a lagging server.
	for second.state.Seq() <= own.state.Seq() {
		second.set(system("second"))
	}
	dir := t.TempDir()
	m := follow(t, "n1", dir, own.serve("s1", bookmarkInterval))
	m.awaitSync(own, "n1")
	m.Close()

	s := second.serve("s2", bookmarkInterval)
	s.removed.Store(true)
	m = follow(t, "n1", dir, s)
	must.Eventually(t, time.Minute, "the node ignores the report", func() bool { return strings.Contains(m.log.String(), "the report is ignored") })
	if pods := m.Hub().List("pods", ""); len(pods) != 1 {
		t.Errorf("the node has %d pods, want 1", len(pods))
	}
}

// Following the lagging server would bring back the deleted pod a.
func TestALaggingServerIsIgnored(t *testing.T) {
	h := newHistory(t)
	h.set(podWithSources("a", "n1", 1), podWithSources("b", "n1", 2))
	ahead, behind := h.serve("s1", bookmarkInterval), h.serve("s2", bookmarkInterval)
	c, log := config(t, "n1", t.TempDir(), ahead, behind)
	both, known := c.Servers, atomic.Bool{}
	c.Servers = func() []string {
		if known.Load() {
			return both()
		}
		return both()[:1]
	}
	r, err := feed.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	m := &worker{r, t, log}
	m.awaitSync(h, "n1")
	w := watch(t, m.Hub())
	h.remove(podWithSources("a", "n1", 1))
	publish(h, ahead)
	m.awaitSync(h, "n1")
	w.expectEvents("-pods/a")
	known.Store(true)
	ahead.grpc.Stop()
	must.Eventually(t, time.Minute, "the worker hears that the server is behind", func() bool { return strings.Contains(m.log.String(), "has nothing newer") })
	w.expectEvents()
	if m.Status().Current {
		t.Error("the worker reports Current while its only server lags")
	}
	publish(h, behind)
	h.set(podWithSources("c", "n1", 3))
	publish(h, behind)
	m.awaitSync(h, "n1")
	w.expectEvents("+pods/c")
}

// A restore raises the cluster's incarnation from 1 to 2. A worker rolls back with it, and never returns to a server
// of the earlier incarnation.
func TestANodeFollowsOnlyTheRestoredCluster(t *testing.T) {
	h := newHistory(t)
	h.set(podWithSources("a", "n1", 1), service("default", "web"))
	old := h.state
	old1, restored := h.serve("s1", bookmarkInterval), h.serve("s2", bookmarkInterval)
	m := follow(t, "n1", t.TempDir(), old1, restored)
	h.remove(podWithSources("a", "n1", 1))
	h.set(podWithSources("b", "n1", 2))
	publish(h, old1, restored)
	m.awaitSync(h, "n1")
	w := watch(t, m.Hub())
	last := h.state
	// A real restore also skips a billion sequence numbers, so that no resource version is reused.
	h.restore(old, h.state.Seq()+1_000_000_000)
	publish(h, restored)
	old1.links.cut()
	must.Eventually(t, time.Minute, "the worker looks for a server", func() bool { return m.Status().At.Incarnation == 2 || !m.Status().Current })
	old1.grpc.Stop() // until it finds the restored one
	m.awaitSync(h, "n1")
	w.expectEvents("+pods/a", "-pods/b")

	// Now the only server is one that missed the restore.
	again := h.serve("s3", bookmarkInterval)
	again.hub.Publish(last)
	dir := t.TempDir()
	c, log := config(t, "n1", dir, restored)
	r, err := feed.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	<-r.Settled()
	r.Close()
	c, log = config(t, "n1", dir, again)
	if r, err = feed.Open(c); err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	must.Eventually(t, time.Minute, "the worker refuses it", func() bool { return strings.Contains(log.String(), "has nothing newer") })
	if at := r.Status().At; at.Incarnation != 2 || r.Hub().Snapshot().Incarnation() != 2 {
		t.Errorf("the worker went back to %s, want incarnation 2", at)
	}
}

// A deposed leader may send stale updates, so the node itself must reject them.
func TestANodeRejectsStaleUpdates(t *testing.T) {
	h := newHistory(t)
	h.set(podWithSources("a", "n1", 1))
	scripted := &scriptedServer{}
	listen := bufconn.Listen(64 << 10)
	g := grpc.NewServer()
	messages.RegisterFeedsServer(g, scripted)
	go func() { _ = g.Serve(listen) }()
	defer g.Stop()
	s := h.serve("s1", bookmarkInterval)
	c, log := config(t, "n1", t.TempDir(), s)
	var useScripted atomic.Bool
	dial := c.Dial
	c.Dial = func(address string) (*grpc.ClientConn, error) {
		if !useScripted.Load() {
			return dial(address)
		}
		return grpc.NewClient("passthrough:liar", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return listen.DialContext(ctx) }))
	}
	r, err := feed.Open(c)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	h.term = 5
	h.set(podWithSources("b", "n1", 2))
	publish(h, s)
	m := &worker{r, t, log}
	m.awaitSync(h, "n1")
	at := r.Status().At
	leader := "x"
	// The worker is at sequence number 2 of incarnation 1 and term 5. Sequence is where an update ends, and After where
	// it begins. View is the version of the set of kinds in a base, and must not be 0.
	for name, part := range map[string]*messages.FeedPart{
		"an older base":                 {Base: true, View: 1, Incarnation: 1, Term: 5, Sequence: 1, Leader: &leader},
		"a base of an older term":       {Base: true, View: 1, Incarnation: 1, Term: 4, Sequence: 100, Leader: &leader},
		"a base that is no newer":       {Base: true, View: 1, Incarnation: 1, Term: 5, Sequence: at.Seq, Leader: &leader},
		"a bookmark of an older term":   {After: at.Seq, Incarnation: 1, Term: 4, Sequence: 100, Leader: &leader},
		"changes after a gap":           {After: at.Seq + 1, Incarnation: 1, Term: 5, Sequence: 100, Leader: &leader},
		"another incarnation":           {After: at.Seq, Incarnation: 2, Term: 5, Sequence: 100, Leader: &leader},
		"a malformed change":            {After: at.Seq, Incarnation: 1, Term: 5, Sequence: 100, Changes: [][]byte{{0xff}}},
		"a base without a view version": {Base: true, Incarnation: 1, Term: 5, Sequence: 100},
	} {
		t.Run(name, func(t *testing.T) {
			scripted.part.Store(part)
			requests := scripted.requests.Load()
			useScripted.Store(true)
			s.links.cut()
			must.Eventually(t, time.Minute, "the worker rejects the update and reconnects", func() bool { return scripted.requests.Load() >= requests+2 })
			if now := r.Status().At; now != at {
				t.Errorf("the worker moved from %s to %s, want the update rejected", at, now)
			}
		})
	}
	useScripted.Store(false)
	h.set(podWithSources("c", "n1", 3))
	publish(h, s)
	m.awaitSync(h, "n1")
}

// scriptedServer responds to every request with part.
type scriptedServer struct {
	messages.UnimplementedFeedsServer
	part     atomic.Pointer[messages.FeedPart]
	requests atomic.Int64
}

func (l *scriptedServer) FollowFeed(_ *messages.FollowFeed, stream grpc.ServerStreamingServer[messages.FeedPart]) error {
	l.requests.Add(1)
	if err := stream.Send(l.part.Load()); err != nil {
		return err
	}
	<-stream.Context().Done()
	return nil
}

func TestANodeFailsOverFromALeaderlessServer(t *testing.T) {
	h := newHistory(t)
	h.set(podWithSources("a", "n1", 1))
	alone, led := h.serve("s1", bookmarkInterval), h.serve("s2", bookmarkInterval)
	none := ""
	alone.leader.Store(&none)
	m := follow(t, "n1", t.TempDir(), alone, led)
	must.Eventually(t, time.Minute, "it follows the one that knows a leader", func() bool { s := m.Status(); return s.Current && s.Server == "s2" && s.Leader != "" })
	led.leader.Store(&none)
	must.Eventually(t, time.Minute, "it is no longer current", func() bool { return !m.Status().Current })
	other := "10.0.0.2:7420"
	alone.leader.Store(&other)
	must.Eventually(t, time.Minute, "it knows the new leader", func() bool { s := m.Status(); return s.Current && s.Leader == other })
}

func TestANodeStartsFromItsCheckpoint(t *testing.T) {
	h := newHistory(t)
	h.set(secret("token", "sesame"), podWithSources("a", "n1", 1, "token"), service("default", "web"))
	s := h.serve("s1", bookmarkInterval)
	dir := t.TempDir()
	m := follow(t, "n1", dir, s)
	m.awaitSync(h, "n1")
	h.set(podWithSources("b", "n1", 2), service("default", "db"), secret("token", "abracadabra"))
	h.remove(service("default", "web"))
	publish(h, s)
	m.awaitSync(h, "n1")
	m.Close()

	check := func(name string) *worker {
		t.Helper()
		alone := follow(t, "n1", dir)
		select {
		case <-alone.Settled():
		default:
			t.Fatalf("%s: the worker waits for a server despite its checkpoint", name)
		}
		alone.expectView(h, "n1")
		if s := alone.Status(); s.Current || s.At.Seq != h.state.Seq() || s.At.Epoch != h.state.Epoch() {
			t.Errorf("%s: status %+v, want the saved position and not Current", name, s)
		}
		return alone
	}
	alone := check("without a server")
	pods, _, err := feed.FromHub(alone.Hub(), "n1").Pods()
	if err != nil || len(pods) != 2 {
		t.Fatal("want two pods, got", pods, err)
	}
	if got, err := feed.FromHub(alone.Hub(), "n1").Sources(pods[0]); err != nil || string(got.Secrets["token"].Data["k"]) != "abracadabra" {
		t.Errorf("got %+v, %v; want the updated Secret", got, err)
	}
	alone.Close()
	for _, name := range []string{"checkpoint", "key"} {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v; want mode 0600", name, info.Mode(), err)
		}
	}
	data, err := os.ReadFile(filepath.Join(dir, "checkpoint"))
	if err != nil || bytes.Contains(data, []byte("abracadabra")) || bytes.Contains(data, []byte("sesame")) {
		t.Errorf("the checkpoint has a Secret in plaintext (%v)", err)
	}

	// The node resumes from the checkpoint: it gets no base, and each change once.
	h.set(podWithSources("c", "n1", 3))
	publish(h, s)
	back := follow(t, "n1", dir, s)
	w := watch(t, back.Hub())
	back.awaitSync(h, "n1")
	w.expectComplete()
	back.Close()
	check("after that")

	t.Run("the directory of another node or cluster", func(t *testing.T) {
		for name, change := range map[string]func(*feed.RemoteConfig){
			"node":    func(c *feed.RemoteConfig) { c.Node = "n2" },
			"cluster": func(c *feed.RemoteConfig) { c.Cluster = "d" },
		} {
			c, _ := config(t, "n1", dir)
			change(&c)
			if r, err := feed.Open(c); err == nil || !strings.Contains(err.Error(), `"n1" in cluster "c"`) {
				t.Errorf("another %s: %v, want an error that names the directory's owner", name, err)
				r.Close()
			}
		}
	})
}

// A torn end of the file, as a crash leaves it, is tolerated. After other damage (bad), the replica is empty and must
// not be reported as synced (Settled), because the node would then stop all its pods.
func TestADamagedCheckpointWaitsForAServer(t *testing.T) {
	h := newHistory(t)
	h.set(secret("token", "sesame"), podWithSources("a", "n1", 1, "token"), service("default", "web"))
	s := h.serve("s1", bookmarkInterval)
	originalDir := t.TempDir()
	m := follow(t, "n1", originalDir, s)
	m.awaitSync(h, "n1")
	base, err := os.ReadFile(filepath.Join(originalDir, "checkpoint"))
	if err != nil {
		t.Fatal(err)
	}
	h.set(podWithSources("b", "n1", 2))
	publish(h, s)
	m.awaitSync(h, "n1")
	m.Close()
	whole, err := os.ReadFile(filepath.Join(originalDir, "checkpoint"))
	if err != nil {
		t.Fatal(err)
	}
	// base is the file before pod b was added, so the update after it begins at len(base), with its length field.
	flipped := func(at int) []byte {
		d := bytes.Clone(whole)
		d[at] ^= 0x10
		return d
	}
	cases := map[string]struct {
		data      []byte
		damageDir func(dir string) // additional damage
		bad       bool
	}{
		"empty":                      {data: nil, bad: true},
		"not a checkpoint":           {data: []byte("hello, this is something else altogether"), bad: true},
		"invalidated":                {data: append([]byte("-"), whole[1:]...), bad: true},
		"a flipped bit in the base":  {data: flipped(len(base) - 3), bad: true},
		"a flipped bit in a length":  {data: flipped(len(base)), bad: true},
		"a flipped bit in an update": {data: flipped(len(base) + 30), bad: true},
		"base cut off":               {data: whole[:len(base)-1], bad: true},
		"another key":                {data: whole, damageDir: func(dir string) { _ = os.Remove(filepath.Join(dir, "key")) }, bad: true},
		"truncated after the base":   {data: whole[:len(base)+5]},
		"zeros after the updates":    {data: append(bytes.Clone(whole), make([]byte, 4096)...)},
		"last bytes wrong":           {data: append(bytes.Clone(whole[:len(whole)-1]), 0)},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			key, err := os.ReadFile(filepath.Join(originalDir, "key"))
			if err != nil {
				t.Fatal(err)
			}
			for file, data := range map[string][]byte{"key": key, "checkpoint": c.data} {
				if err := os.WriteFile(filepath.Join(dir, file), data, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if c.damageDir != nil {
				c.damageDir(dir)
			}
			alone := follow(t, "n1", dir)
			settled := false
			select {
			case <-alone.Settled():
				settled = true
			default:
			}
			if settled == c.bad {
				t.Errorf("settled without a server: got %v, want %v", settled, !c.bad)
			}
			if c.bad && (!strings.Contains(alone.log.String(), "is unusable") || alone.Hub().Snapshot().Len() != 0) {
				t.Errorf("want an empty replica and a warning; log: %s", alone.log)
			}
			if _, ok := alone.Hub().Get(api.KeyOf(podWithSources("a", "", 0))); ok != settled {
				t.Error("a pod of the base is gone")
			}
			alone.Close()
			back := follow(t, "n1", dir, s)
			<-back.Settled()
			back.awaitSync(h, "n1")
			back.Close()
			again := follow(t, "n1", dir)
			<-again.Settled()
			again.expectView(h, "n1")
		})
	}
}

// Despite stream and server failures, each change arrives once and in order, and the replica matches
// the node's view.
func TestRandomHistories(t *testing.T) {
	for seed := range uint64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			r := rand.New(rand.NewPCG(seed, 0))
			h := newHistory(t)
			servers := []*server{h.serve("s1", bookmarkInterval), h.serve("s2", bookmarkInterval)}
			dir := t.TempDir()
			m := follow(t, "n1", dir, servers...)
			<-m.Settled()
			w := watch(t, m.Hub())
			uid := 0
			for range 40 {
				for range 1 + r.IntN(6) {
					h.apply(randomChanges(h, r, &uid)...)
					if r.IntN(3) > 0 {
						servers[0].hub.Publish(h.state)
					}
					if r.IntN(3) > 0 {
						servers[1].hub.Publish(h.state)
					}
				}
				switch r.IntN(8) {
				case 0, 1:
					servers[r.IntN(2)].links.cut()
				case 2:
					h.term++
				case 3:
					publish(h, servers...)
					m.awaitSync(h, "n1")
					w.expectComplete()
					m.Close()
					m = follow(t, "n1", dir, servers...)
					<-m.Settled()
					w = watch(t, m.Hub())
				case 4:
					publish(h, servers...)
					m.awaitSync(h, "n1")
					w.expectComplete()
				}
				w.read()
			}
			publish(h, servers...)
			m.awaitSync(h, "n1")
			w.expectComplete()
			m.Close()
			m = follow(t, "n1", dir)
			<-m.Settled()
			m.expectView(h, "n1")
		})
	}
}

// randomChanges returns up to five changes, a third of them deletions. It uses few names, so that objects are often
// updated, re-created and shared between pods.
func randomChanges(h *history, r *rand.Rand, uid *int) (changes []journal.Change) {
	for range 1 + r.IntN(5) {
		n := r.IntN(4)
		var o api.Object
		switch r.IntN(11) {
		case 8:
			o = &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprint("policy", n/3)}}
		case 9, 10:
			p := podWithSources(fmt.Sprint("peer", n), fmt.Sprint("n", n), -n, "s0")
			p.Labels, p.Annotations = map[string]string{"app": fmt.Sprint(r.IntN(2))}, map[string]string{"private": fmt.Sprint(r.IntN(9))}
			p.Status.PodIP = []string{"", "10.1.0.2", "10.1.0.3"}[r.IntN(3)]
			o = p
		case 0, 1, 2:
			*uid++
			var sources []string
			for range r.IntN(3) {
				sources = append(sources, []string{"s0", "s1", "map:m0", "map:m1"}[r.IntN(4)])
			}
			o = podWithSources(fmt.Sprint("p", n), []string{"n1", "n1", "n2", ""}[r.IntN(4)], *uid, sources...)
		case 3:
			o = secret(fmt.Sprint("s", n%2), fmt.Sprint(r.IntN(100)))
		case 4:
			o = configMap(fmt.Sprint("m", n%2), fmt.Sprint(r.IntN(100)))
		case 5:
			o = service("default", fmt.Sprint("svc", n))
		case 6:
			o = slice(fmt.Sprint("svc", n), fmt.Sprint("10.0.0.", r.IntN(100)))
		case 7:
			o = nodeWithStatus(fmt.Sprint("n", n), fmt.Sprintf("10.0.%d.0/24", r.IntN(3)), r.IntN(3))
		}
		if r.IntN(3) == 0 {
			changes = append(changes, journal.Change{Key: api.KeyOf(o)})
		} else {
			changes = append(changes, h.change(o))
		}
	}
	return changes
}
