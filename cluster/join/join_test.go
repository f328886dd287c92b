package join

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
	"github.com/troupe-sh/troupe/messages"
)

// A host joins with a single-use token, which is stored as a Secret and lasts TokenLife (one hour). The server makes
// three writes: it binds the token to the host's key, creates the Node, and deletes the token. A pki.Store holds a
// node's key and certificates, and the machine ID is derived from that key. Hub() is the server's replica of the
// cluster state.

var (
	address = netip.MustParseAddr("10.0.0.9")
	network = pki.Cluster{Name: "demo", Pods: netip.MustParsePrefix("10.244.0.0/16"), Services: netip.MustParsePrefix("10.96.0.0/16"), Domain: "cluster.local"}
	admin   = pki.Identity{User: "root", Groups: []string{pki.MastersGroup}}
)

// clock is the real clock with an adjustable offset.
type clock struct{ ahead atomic.Int64 }

func (c *clock) now() time.Time      { return time.Now().Add(time.Duration(c.ahead.Load())) }
func (c *clock) set(d time.Duration) { c.ahead.Store(int64(d)) }

// world is a cluster of one server, s1. Its writes go through a real registry, the actor that commits them.
type world struct {
	reg     *apiservertest.Server
	srv     *Server
	clock   *clock
	store   *pki.Store
	address string // where it listens

	mu        sync.Mutex
	intercept func(c *command.Commit, do func() (*command.Committed, error)) (*command.Committed, error) // optional
}

// newWorld starts the server. Direct calls of w.srv count as requests on its unix socket, which have the identity
// admin.
func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{reg: apiservertest.Start(t, nil), clock: &clock{}}
	w.reg.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceSystem}})
	dir := t.TempDir()
	var err error
	if w.store, err = pki.Open(filepath.Join(dir, "pki"), w.clock.now); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "seal.key")
	sealer, err := seal.Load(path)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.store.Found(sealer, network, "s1", address); err != nil {
		t.Fatal(err)
	}
	w.srv = NewServer(Config{
		Store: w.store, SealPath: path, Hub: w.reg.Journal.Hub(), Verify: w.reg.Journal.VerifyLeader, Local: admin,
		Former: func(string) string { return "" },
		Commit: w.commit, Log: slog.New(slog.DiscardHandler), Now: w.clock.now,
	})
	w.address = serve(t, w.srv, w.store.Listener("h2"))
	return w
}

func (w *world) commit(ctx context.Context, c *command.Commit) (*command.Committed, error) {
	do := func() (*command.Committed, error) { return w.reg.Commit(ctx, c) }
	w.mu.Lock()
	intercept := w.intercept
	w.mu.Unlock()
	if intercept == nil {
		return do()
	}
	return intercept(c, do)
}

// interceptCommits passes all later commits through f.
func (w *world) interceptCommits(f func(*command.Commit, func() (*command.Committed, error)) (*command.Committed, error)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.intercept = f
}

// serve runs the service on loopback until the test ends.
func serve(t *testing.T, s messages.ClusterServer, config *tls.Config) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer(grpc.Creds(credentials.NewTLS(config)))
	messages.RegisterClusterServer(g, s)
	go func() { _ = g.Serve(l) }()
	t.Cleanup(g.Stop)
	return l.Addr().String()
}

// dial returns a client that authenticates with config.
func (w *world) dial(t *testing.T, config *tls.Config) messages.ClusterClient {
	t.Helper()
	c, err := grpc.NewClient("passthrough:///"+w.address, grpc.WithTransportCredentials(credentials.NewTLS(config)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return messages.NewClusterClient(c)
}

func (w *world) token(t *testing.T, role pki.Role) string {
	t.Helper()
	m, err := w.srv.CreateToken(t.Context(), &messages.CreateToken{Role: string(role)})
	if err != nil {
		t.Fatal(err)
	}
	return m.Token
}

// tokens returns the names of the stored tokens.
func (w *world) tokens() (names []string) {
	for _, r := range w.reg.Journal.Hub().List("secrets", metav1.NamespaceSystem) {
		names = append(names, r.Key.Name)
	}
	return names
}

func (w *world) node(t *testing.T, name string) *corev1.Node {
	t.Helper()
	r, ok := w.reg.Journal.Hub().Get(api.Key{Resource: "nodes", Name: name})
	if !ok {
		return nil
	}
	o, err := r.Object()
	if err != nil {
		t.Fatal(err)
	}
	return o.(*corev1.Node)
}

func (w *world) deleteNode(name string) {
	w.reg.Change(command.Change{Op: command.Delete, Key: api.Key{Resource: "nodes", Name: name}})
}

// joinOptions returns the options of a new host.
func (w *world) joinOptions(t *testing.T, node, token string) Options {
	t.Helper()
	dir := t.TempDir()
	store, err := pki.Open(filepath.Join(dir, "pki"), w.clock.now)
	if err != nil {
		t.Fatal(err)
	}
	return Options{
		Store: store, SealPath: filepath.Join(dir, "seal.key"), Token: token, Servers: []string{w.address}, Node: node, Address: netip.AddrPortFrom(address, 7420),
		Version: "v1", Labels: map[string]string{"disk": "ssd"}, Taints: []*messages.Taint{{Key: "dedicated", Effect: "NoSchedule"}}, Now: w.clock.now,
	}
}

// joinWorker joins a new worker node.
func (w *world) joinWorker(t *testing.T, node string) Options {
	t.Helper()
	o := w.joinOptions(t, node, w.token(t, pki.RoleNode))
	if err := Join(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	return o
}

// refused reports whether err is ErrRefused and contains wantText.
func refused(err error, wantText string) bool {
	return errors.Is(err, ErrRefused) && strings.Contains(err.Error(), wantText)
}

const notValid = "the join token is not valid: it is wrong, has expired or was used"

func TestANodeJoins(t *testing.T) {
	w := newWorld(t)
	o := w.joinWorker(t, "n1")
	if who := o.Store.Identity(); who.Node != "n1" || who.Server || o.Store.Cluster() != network || who.Cluster != w.store.Identity().Cluster {
		t.Errorf("got %+v in %+v, want worker n1 of the server's cluster", who, o.Store.Cluster())
	}
	n := w.node(t, "n1")
	if n == nil || n.Annotations[pki.MachineAnnotation] != o.Store.Machine() || n.Labels["disk"] != "ssd" || n.Spec.PodCIDR == "" ||
		len(n.Spec.Taints) != 1 || n.Status.Addresses[0].Address != address.String() || n.Status.NodeInfo.KubeletVersion != "v1" {
		t.Fatalf("got the Node %+v, want a pod CIDR and the host's machine ID, label, taint, address and version", n)
	}
	if _, ok := n.Labels[serverLabel]; ok {
		t.Error("the worker is labelled as a server")
	}
	if _, err := seal.Export(o.SealPath); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the worker must have no encryption keys: got %v, want ErrNotExist", err)
	}
	if sealer, err := seal.Load(w.srv.config.SealPath); err != nil {
		t.Error(err)
	} else if _, err := o.Store.OpenCA(sealer); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the worker must not have the CA's key: got %v, want ErrNotExist", err)
	}
	if left := w.tokens(); len(left) != 0 {
		t.Errorf("tokens are left: %v", left)
	}
	if err := rights.Known(w.reg.Journal.Hub(), o.Store.Identity()); err != nil {
		t.Error(err)
	}
}

// Unlike a worker, a server receives the CA's key and the keys that encrypt Secrets at rest (package seal).
func TestAServerJoins(t *testing.T) {
	w := newWorld(t)
	o := w.joinOptions(t, "s2", w.token(t, pki.RoleServer))
	if err := Join(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	sealer, err := seal.Load(o.SealPath)
	if err != nil {
		t.Fatal(err)
	}
	theirs, _ := seal.Load(w.srv.config.SealPath)
	key := api.Key{Resource: "secrets", Namespace: "default", Name: "a"}
	if plain, err := sealer.Open(key, theirs.Seal(key, []byte("x"))); err != nil || string(plain) != "x" {
		t.Errorf("the new server decrypts a Secret to %q, %v; want x", plain, err)
	}
	_, err = o.Store.OpenCA(sealer)
	if err != nil || !o.Store.Identity().Server {
		t.Fatalf("got %v, %+v; want a server with the CA's key", err, o.Store.Identity())
	}
	w.clock.set(72 * time.Hour) // after three days it can still issue its own certificate
	if err := (Renewer{Store: o.Store, Address: address}).Renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	if !o.Store.Certificate().NotAfter.After(w.clock.now()) {
		t.Error("the new server's certificate was not renewed")
	}
	if _, ok := w.node(t, "s2").Labels[serverLabel]; !ok {
		t.Error("s2 is not labelled as a server")
	}
}

// Only the host that used a token can repeat its join, under the same name and until the token expires.
func TestATokenIsSingleUse(t *testing.T) {
	w := newWorld(t)
	token := w.token(t, pki.RoleNode)
	first := w.joinOptions(t, "n1", token)
	if err := Join(t.Context(), first); err != nil {
		t.Fatal(err)
	}
	if err := Join(t.Context(), w.joinOptions(t, "n2", token)); !refused(err, notValid) {
		t.Errorf("another host: got %v, want an invalid token", err)
	}
	if err := Join(t.Context(), w.joinOptions(t, "n1", token)); !refused(err, notValid) {
		t.Errorf("another host under the same name: got %v, want an invalid token", err)
	}
	renamed := first
	renamed.Node = "n3"
	if err := Join(t.Context(), renamed); !refused(err, notValid) {
		t.Errorf("the same host under another name: got %v, want an invalid token", err)
	}
	if err := Join(t.Context(), first); err != nil {
		t.Errorf("a retry after a lost response: got %v, want success", err)
	}
	w.clock.set(TokenLife + time.Second)
	if err := Join(t.Context(), first); !refused(err, notValid) {
		t.Errorf("a retry after the token's expiry: got %v, want an invalid token", err)
	}
	w.clock.set(0)
	w.deleteNode("n1")
	if err := Join(t.Context(), first); !refused(err, notValid) {
		t.Errorf("a retry after the Node's deletion: got %v, want an invalid token", err)
	}
	if w.node(t, "n2") != nil || w.node(t, "n3") != nil {
		t.Error("a refused join created a Node")
	}
}

func TestConcurrentJoinsAdmitOneHost(t *testing.T) {
	w := newWorld(t)
	token := w.token(t, pki.RoleNode)
	const many = 6
	results := make([]error, many)
	var wg sync.WaitGroup
	for i := range many {
		o := w.joinOptions(t, fmt.Sprintf("n%d", i), token)
		wg.Go(func() { results[i] = Join(context.Background(), o) })
	}
	wg.Wait()
	admitted := 0
	for i, err := range results {
		switch {
		case err == nil:
			admitted++
		case !refused(err, notValid):
			t.Errorf("n%d: %v, want an invalid token", i, err)
		}
		if (w.node(t, fmt.Sprintf("n%d", i)) != nil) != (err == nil) {
			t.Errorf("n%d: has a node: %v, error %v", i, err != nil, err)
		}
	}
	if admitted != 1 {
		t.Errorf("%d hosts joined, want 1", admitted)
	}
}

// A host that joins under several names concurrently gets one Node and one pod CIDR.
func TestConcurrentJoinsAdmitOneName(t *testing.T) {
	w := newWorld(t)
	first := w.joinOptions(t, "n1", w.token(t, pki.RoleNode))
	second := first
	second.Node = "n2"
	claimed := false
	w.interceptCommits(func(_ *command.Commit, do func() (*command.Committed, error)) (*command.Committed, error) {
		if claimed {
			return do()
		}
		claimed = true
		done, err := do()
		if err := Join(t.Context(), second); !refused(err, `join as node "n1"`) {
			t.Errorf("the same host under another name: got %v, want a refusal", err)
		}
		return done, err
	})
	if err := Join(t.Context(), first); err != nil {
		t.Error(err)
	}
	if w.node(t, "n1") == nil || w.node(t, "n2") != nil {
		t.Errorf("want only n1 to exist; n1: %v, n2: %v", w.node(t, "n1") != nil, w.node(t, "n2") != nil)
	}
}

// The server fails before or after each of its writes. A join has three: step/2 selects the write, and an odd step
// fails after it.
func TestAnInterruptedJoinResumes(t *testing.T) {
	broken := errors.New("the server has ended")
	w := newWorld(t)
	for _, role := range []pki.Role{pki.RoleNode, pki.RoleServer} {
		for step := range 6 {
			token, name := w.token(t, role), fmt.Sprintf("%s%d", role, step)
			o := w.joinOptions(t, name, token)
			seen := 0
			w.interceptCommits(func(_ *command.Commit, do func() (*command.Committed, error)) (*command.Committed, error) {
				at := seen
				seen++
				switch {
				case at != step/2:
					return do()
				case step%2 == 0:
					return nil, broken
				}
				if _, err := do(); err != nil {
					return nil, err
				}
				return nil, broken
			})
			if err := Join(t.Context(), o); err == nil {
				t.Fatalf("step %d: the join succeeded despite the injected failure", step)
			}
			w.interceptCommits(nil)
			if step > 0 { // the token is bound
				if err := Join(t.Context(), w.joinOptions(t, "other", token)); !refused(err, notValid) {
					t.Errorf("step %d: another host: got %v, want an invalid token", step, err)
				}
			}
			if err := Join(t.Context(), o); err != nil {
				t.Errorf("step %d: the retry failed: %v", step, err)
			}
			if n := w.node(t, name); n == nil || n.Annotations[pki.MachineAnnotation] != o.Store.Machine() || len(w.tokens()) != 0 {
				t.Errorf("step %d: got the Node %v and the tokens %v, want the host's Node and no token", step, n, w.tokens())
			}
		}
	}
}

func TestAnUnknownOutcomeIsRetriedWithItsID(t *testing.T) {
	w := newWorld(t)
	o := w.joinOptions(t, "n1", w.token(t, pki.RoleNode))
	calls := map[string]int{}
	w.interceptCommits(func(c *command.Commit, do func() (*command.Committed, error)) (*command.Committed, error) {
		calls[c.ID]++
		done, err := do()
		if calls[c.ID] == 1 {
			return nil, journal.ErrUnknownOutcome
		}
		return done, err
	})
	if err := Join(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	if len(calls) != 3 {
		t.Errorf("got %d command IDs (%v), want one for each of the join's three writes", len(calls), calls)
	}
}

// A joining host's clock may differ from the server's by pki.Leeway (5 minutes). No failed join may use up the token.
func TestInvalidJoinsAreRefused(t *testing.T) {
	w, other := newWorld(t), newWorld(t)
	member := w.joinWorker(t, "n1")
	w.reg.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "made-by-hand"}})
	text := w.token(t, pki.RoleNode)
	token, err := pki.ParseToken(text)
	if err != nil {
		t.Fatal(err)
	}
	guess := token
	guess.Secret[3] ^= 1
	raised := token
	raised.Role = pki.RoleServer
	with := func(node, token string, edit func(*Options)) Options {
		o := w.joinOptions(t, node, token)
		edit(&o)
		return o
	}
	nothing := func(*Options) {}
	for name, c := range map[string]struct {
		o        Options
		wantText string
	}{
		"a wrong secret":            {with("n2", guess.Text(), nothing), notValid},
		"an unknown token":          {with("n2", pki.NewToken(pki.RoleNode, token.CA).Text(), nothing), notValid},
		"another role":              {with("n2", raised.Text(), nothing), notValid},
		"a member's name":           {with("n1", text, nothing), `node "n1" belongs to another host`},
		"a name that is taken":      {with("made-by-hand", text, nothing), `node "made-by-hand" belongs to another host`},
		"a member under a new name": {with("n2", text, func(o *Options) { o.Store = member.Store }), `this host has already joined as node "n1"`},
		"an invalid name":           {with("N_2", text, nothing), `node name "N_2"`},
		"no address":                {with("n2", text, func(o *Options) { o.Address = netip.AddrPortFrom(netip.IPv4Unspecified(), 7420) }), "IPv4 address"},
		"labels of servers":         {with("n2", text, func(o *Options) { o.Labels = map[string]string{serverLabel: ""} }), serverLabel},
		"an invalid label":          {with("n2", text, func(o *Options) { o.Labels = map[string]string{"a b": ""} }), "a b"},
		"another cluster's server":  {with("n2", text, func(o *Options) { o.Servers = []string{other.address} }), "the token is for another cluster"},
		"an invalid taint":          {with("n2", text, func(o *Options) { o.Taints = []*messages.Taint{{Key: "a", Effect: "Never"}} }), "Never"},
	} {
		if err := Join(t.Context(), c.o); !refused(err, c.wantText) {
			t.Errorf("%s: missing or wrong error: %v", name, err)
		}
	}
	for name, c := range map[string]struct {
		o        Options
		wantText string
	}{
		"a truncated token":                   {with("n2", text[:len(text)-3], nothing), "incomplete or mistyped"},
		"no server":                           {with("n2", text, func(o *Options) { o.Servers = nil }), "no server was found"},
		"a member of another cluster":         {with("n2", other.token(t, pki.RoleNode), func(o *Options) { o.Store = member.Store }), "troupe down --purge"},
		"a foreign and an unreachable server": {with("n2", text, func(o *Options) { o.Servers = []string{other.address, "127.0.0.1:1"} }), "not signed by this cluster's CA"},
		"a clock far behind":                  {with("n2", text, func(o *Options) { o.Now = func() time.Time { return time.Now().Add(-48 * time.Hour) } }), "the clocks differ"},
		"a clock an hour ahead":               {with("n2", text, func(o *Options) { o.Now = func() time.Time { return time.Now().Add(time.Hour) } }), "the clocks differ"},
	} {
		if err := Join(t.Context(), c.o); err == nil || !strings.Contains(err.Error(), c.wantText) {
			t.Errorf("%s: missing or wrong error: %v", name, err)
		}
	}
	if w.node(t, "n2") != nil {
		t.Error("a refused join created a Node")
	}
	w.clock.set(TokenLife + time.Minute)
	if err := Join(t.Context(), with("n2", text, nothing)); !refused(err, notValid) {
		t.Errorf("an expired token: got %v, want a refusal", err)
	}
	w.clock.set(0)
	o := with("n2", text, func(o *Options) { o.Servers = []string{other.address, w.address} })
	if err := Join(t.Context(), o); err != nil {
		t.Errorf("a valid join through the second address failed: %v", err)
	}
}

func TestARemovedNodeCanRejoin(t *testing.T) {
	w := newWorld(t)
	o := w.joinWorker(t, "n1")
	r := Renewer{Store: o.Store, Servers: func() []string { return []string{w.address} }, Log: slog.New(slog.DiscardHandler)}
	if err := r.Renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.deleteNode("n1")
	if err := r.Renew(t.Context()); !refused(err, `node "n1" was deleted`) {
		t.Errorf("renewal by a removed node: got %v, want a refusal", err)
	}
	w.joinWorker(t, "n2")
	o.Token = w.token(t, pki.RoleNode)
	if err := Join(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	if err := r.Renew(t.Context()); err != nil {
		t.Errorf("renewal after rejoining: %v", err)
	}
	o.Token = w.token(t, pki.RoleNode) // its Node still exists
	if err := Join(t.Context(), o); err != nil {
		t.Errorf("a current member cannot join again: %v", err)
	}
}

// A worker can renew its certificate at any time after its expiry. Nobody but a worker can call Renew.
func TestRenewal(t *testing.T) {
	w := newWorld(t)
	o := w.joinWorker(t, "n1")
	r := Renewer{Store: o.Store, Servers: func() []string { return []string{w.address} }, Log: slog.New(slog.DiscardHandler)}
	w.clock.set(72 * time.Hour) // all were off for three days
	if err := w.store.IssueOwn(w.store.Authority().CA, address); err != nil {
		t.Fatal(err)
	}
	original := o.Store.Certificate()
	if err := r.Renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	renewed := o.Store.Certificate()
	if renewed.Equal(original) || renewed.NotAfter.Sub(w.clock.now()) < pki.MachineLife-time.Minute || o.Store.Identity().Node != "n1" {
		t.Errorf("renewed until %s, want a new certificate for n1 with a full lifetime", renewed.NotAfter)
	}
	w.clock.set(1000 * day)
	if err := w.store.IssueOwn(w.store.Authority().CA, address); err != nil {
		t.Fatal(err)
	}
	if err := r.Renew(t.Context()); err != nil {
		t.Errorf("after 1,000 days: %v", err)
	}
	w.clock.set(0)

	user, key := w.user(t, "ada", pki.MastersGroup)
	for name, c := range map[string]struct {
		config *tls.Config
		code   codes.Code
	}{
		"anonymous": {withCertificate(o.Store, nil, nil), codes.Unauthenticated},
		"a user":    {withCertificate(o.Store, user, key), codes.PermissionDenied},
		"a server":  {w.store.ToServer("h2"), codes.PermissionDenied},
	} {
		if err := w.store.IssueOwn(w.store.Authority().CA, address); err != nil {
			t.Fatal(err)
		}
		if err := o.Store.Renewed(original); err != nil {
			t.Fatal(err)
		}
		if _, err := w.dial(t, c.config).Renew(t.Context(), &messages.Renew{}); status.Code(err) != c.code {
			t.Errorf("%s: wrong status code: %v", name, err)
		}
	}
}

func TestAServerCertificateHasTheAPIClusterIP(t *testing.T) {
	w := newWorld(t)
	other := netip.MustParseAddr("10.96.7.7") // as when another Service has the first address
	r := Renewer{Store: w.store, Address: address, API: func() netip.Addr { return other }}
	if c := w.store.Certificate(); r.hasAllSANs(c) {
		t.Fatalf("the certificate already has the cluster IP: %v", c.IPAddresses)
	}
	if err := r.Renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	if c := w.store.Certificate(); !r.hasAllSANs(c) || c.VerifyHostname(address.String()) != nil {
		t.Errorf("the renewed certificate has %v, want the node's address and the cluster IP", c.IPAddresses)
	}
}

// withCertificate returns a client's TLS configuration that presents c, or no certificate if c is nil.
func withCertificate(s *pki.Store, c *x509.Certificate, key any) *tls.Config {
	config := s.ToServer("h2")
	config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if c == nil {
			return &tls.Certificate{}, nil
		}
		return &tls.Certificate{Certificate: [][]byte{c.Raw}, PrivateKey: key}, nil
	}
	return config
}

// user creates a credential as a caller on the unix socket.
func (w *world) user(t *testing.T, name string, groups ...string) (*x509.Certificate, any) {
	t.Helper()
	key, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	request, err := pki.Request(key)
	if err != nil {
		t.Fatal(err)
	}
	m, err := w.srv.CreateCredential(t.Context(), &messages.CreateCredential{User: name, Groups: groups, CertificateRequest: request})
	if err != nil {
		t.Fatal(err)
	}
	c, err := x509.ParseCertificate(m.Certificate)
	if err != nil || m.ServerName != pki.ServerName || m.Cluster != "demo" || !m.Expires.AsTime().Equal(c.NotAfter) || c.NotAfter.Sub(w.clock.now()) > pki.UserLife {
		t.Fatalf("unexpected credential: %v, %v", m, err)
	}
	return c, key
}

func TestTokensAndCredentialsAreForMasters(t *testing.T) {
	w := newWorld(t)
	o := w.joinWorker(t, "n1")
	adaCertificate, adaKey := w.user(t, "ada", pki.MastersGroup)
	bobCertificate, bobKey := w.user(t, "bob", "readers")
	socket := *w.srv
	socket.config.Local = pki.Identity{}
	for name, c := range map[string]struct {
		config *tls.Config
		code   codes.Code
	}{
		"a master":     {withCertificate(o.Store, adaCertificate, adaKey), codes.OK},
		"another user": {withCertificate(o.Store, bobCertificate, bobKey), codes.PermissionDenied},
		"a node":       {o.Store.ToServer("h2"), codes.PermissionDenied},
		"a server":     {w.store.ToServer("h2"), codes.PermissionDenied},
		"anonymous":    {withCertificate(o.Store, nil, nil), codes.Unauthenticated},
	} {
		client := w.dial(t, c.config)
		key, _ := pki.NewKey()
		request, _ := pki.Request(key)
		_, create := client.CreateToken(t.Context(), &messages.CreateToken{Role: "node", Ttl: durationpb.New(time.Minute)})
		_, list := client.ListTokens(t.Context(), &messages.ListTokens{})
		_, certify := client.CreateCredential(t.Context(), &messages.CreateCredential{User: "eve", CertificateRequest: request})
		for what, err := range map[string]error{"create a token": create, "list tokens": list, "certify": certify} {
			if status.Code(err) != c.code {
				t.Errorf("%s: %s: wrong status code: %v", name, what, err)
			}
		}
	}
	if _, err := socket.CreateToken(t.Context(), &messages.CreateToken{Role: "node"}); status.Code(err) != codes.PermissionDenied {
		t.Errorf("a socket without an identity: %v", err)
	}
	for name, m := range map[string]*messages.CreateToken{
		"no role": {}, "an unknown role": {Role: "root"}, "too long a TTL": {Role: "node", Ttl: durationpb.New(TokenLifeMax + 1)}, "a TTL of zero": {Role: "node", Ttl: durationpb.New(0)},
	} {
		if _, err := w.srv.CreateToken(t.Context(), m); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: got %v, want InvalidArgument", name, err)
		}
	}
	for name, m := range map[string]*messages.CreateCredential{"no request": {User: "a"}, "no user": {CertificateRequest: goodRequest(t)}, "a node's user name": {User: "system:node:n1", CertificateRequest: goodRequest(t)}} {
		if _, err := w.srv.CreateCredential(t.Context(), m); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: got %v, want InvalidArgument", name, err)
		}
	}
	if _, err := w.srv.Join(t.Context(), &messages.Join{}); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("a join over the unix socket: got %v, want FailedPrecondition", err)
	}
}

func goodRequest(t testing.TB) []byte {
	t.Helper()
	key, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	der, err := pki.Request(key)
	if err != nil {
		t.Fatal(err)
	}
	return der
}

func TestExpiredTokensAreDeleted(t *testing.T) {
	w := newWorld(t)
	old := w.token(t, pki.RoleNode)
	w.clock.set(TokenLife - time.Minute)
	w.token(t, pki.RoleServer)
	parsed, _ := pki.ParseToken(old)
	r, ok := w.reg.Journal.Hub().Get(tokenKey(parsed.ID))
	if !ok || len(w.tokens()) != 2 {
		t.Fatalf("got the tokens %v, want two", w.tokens())
	}
	value := string(r.Value)
	secret := base64.StdEncoding.EncodeToString(parsed.Secret[:])
	// The last 84 characters of a token's text encode its secret, the CA's hash and a checksum.
	if strings.Contains(value, string(parsed.Secret[:])) || strings.Contains(value, secret) || strings.Contains(value, old[len(old)-84:]) {
		t.Error("the Secret contains the token")
	}
	w.clock.set(TokenLife + time.Minute)
	l, err := w.srv.ListTokens(t.Context(), &messages.ListTokens{})
	if err != nil || len(l.Tokens) != 1 || l.Tokens[0].Role != "server" || len(w.tokens()) != 1 {
		t.Errorf("listed %v, %v; stored %v; want only the server token", l, err, w.tokens())
	}
	w.clock.set(2*TokenLife + time.Minute)
	w.token(t, pki.RoleNode)
	if left := w.tokens(); len(left) != 1 {
		t.Errorf("after creating another token: got %v, want only the new one", left)
	}
}

// The first server never joins. Enrol records its machine ID in its existing Node, or creates the Node from fresh.
func TestAServerEnrolsItsOwnNode(t *testing.T) {
	w := newWorld(t)
	fresh := &corev1.Node{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}, ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"zone": "a"}}}
	w.reg.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "s1", Labels: map[string]string{"of": "old"}}}) // from a single-node cluster
	for range 2 {
		if err := w.srv.Enrol(t.Context(), fresh); err != nil {
			t.Fatal(err)
		}
	}
	if n := w.node(t, "s1"); n.Labels["of"] != "old" || n.Annotations[pki.MachineAnnotation] != w.store.Machine() {
		t.Errorf("got %+v, want the labels kept and the machine ID set", n.ObjectMeta)
	}
	if err := rights.Known(w.reg.Journal.Hub(), w.store.Identity()); err != nil {
		t.Error(err)
	}
	w.deleteNode("s1")
	if err := w.srv.Enrol(t.Context(), fresh); err != nil {
		t.Fatal(err)
	}
	if n := w.node(t, "s1"); n.Labels["zone"] != "a" || n.Annotations[pki.MachineAnnotation] != w.store.Machine() {
		t.Errorf("got %+v, want the labels kept and the machine ID set", n.ObjectMeta)
	}
	w.deleteNode("s1")
	w.reg.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "s1", Annotations: map[string]string{pki.MachineAnnotation: "x"}}})
	if err := w.srv.Enrol(t.Context(), fresh); err == nil || !strings.Contains(err.Error(), "another host") {
		t.Errorf("a Node of another host: %v", err)
	}
}

// The leader may be lost at any moment of a start. The first attempt fails its leadership check, the second fails its
// write, and the third succeeds.
func TestEnrolWaitsForALeader(t *testing.T) {
	w := newWorld(t)
	verify, calls, written := w.srv.config.Verify, 0, 0
	w.srv.config.Verify = func(ctx context.Context) error {
		if calls++; calls == 1 {
			return journal.ErrNotLeader
		}
		return verify(ctx)
	}
	w.interceptCommits(func(_ *command.Commit, do func() (*command.Committed, error)) (*command.Committed, error) {
		if written++; written == 1 {
			return nil, apierrors.NewServiceUnavailable("no leader")
		}
		return do()
	})
	fresh := &corev1.Node{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}}
	if err := w.srv.Enrol(t.Context(), fresh); err != nil || calls != 3 || written != 2 {
		t.Fatalf("got %v after %d leadership checks and %d writes, want success after 3 and 2", err, calls, written)
	}
	w.srv.config.Verify = func(context.Context) error { return journal.ErrNotLeader }
	if err := w.srv.Enrol(t.Context(), fresh); err != nil {
		t.Errorf("an enrolled server needs no leader, but got %v", err)
	}
	w.deleteNode("s1")
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := w.srv.Enrol(canceled, fresh); !apierrors.IsServiceUnavailable(err) {
		t.Errorf("canceled without a leader: got %v, want ServiceUnavailable", err)
	}
}

// A certificate lasts 24 hours and is due after 16, plus a jitter of up to 48 minutes. The two results are for the
// smallest and the largest jitter.
func TestDue(t *testing.T) {
	w := newWorld(t)
	c := w.store.Certificate()
	// Certificates are backdated by pki.Leeway, so this is the time of issue.
	begin := c.NotBefore.Add(pki.Leeway)
	for at, want := range map[time.Duration][2]bool{
		0:                             {false, false},
		16*time.Hour - time.Second:    {false, false},
		16 * time.Hour:                {true, false},
		16*time.Hour + 48*time.Minute: {true, true},
		72 * time.Hour:                {true, true},
		-pki.Leeway - time.Second:     {true, true}, // the clock was set back
	} {
		if got := [2]bool{renewalDue(c, begin.Add(at), 0), renewalDue(c, begin.Add(at), 1)}; got != want {
			t.Errorf("after %s: %v, want %v", at, got, want)
		}
	}
}

func FuzzJoin(f *testing.F) {
	token := pki.NewToken(pki.RoleNode, [32]byte{}).Text()
	f.Add(token, "n1", "10.0.0.1", "v1", goodRequest(f), "disk", "ssd", "NoSchedule")
	f.Add("", "", "", "", []byte(nil), "", "", "")
	f.Add(token, "N1", "::1", strings.Repeat("x", 300), []byte{0x30}, "node-restriction.kubernetes.io/x", "\xff", "x")
	f.Fuzz(func(t *testing.T, token, node, address, version string, request []byte, key, value, effect string) {
		m := &messages.Join{
			Token: token, Node: node, Address: address, Port: 7420, Version: version, CertificateRequest: request,
			Labels: map[string]string{key: value}, Taints: []*messages.Taint{nil, {Key: key, Value: value, Effect: effect}}, Now: timestamppb.Now(),
		}
		if r, err := parseJoin(m); err == nil && (r.node.Name != node || r.machineID == "" || rights.MayLabel(nil, r.node.Labels) != nil) {
			t.Errorf("%v became %v", m, r)
		}
	})
}
