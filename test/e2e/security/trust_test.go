//go:build integration

package security_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	protoactor "github.com/asynkron/protoactor-go/actor"
	"github.com/asynkron/protoactor-go/remote"
	"github.com/google/uuid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	trees "github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/cluster/envelope"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The ports of an agent, and the TLS protocol (ALPN) that selects Raft on the first.
const (
	agentPort       = "7420"
	actorsPort      = "7421"
	journalProtocol = "troupe-journal"
)

func ago(d time.Duration) func() time.Time { return func() time.Time { return time.Now().Add(-d) } }

func pkiOf(h *lab.Host) string { return filepath.Join(h.Data, "pki") }

// storeOf opens a node's keys and certificates, as root on that host could.
func storeOf(t *testing.T, dir string) *pki.Store {
	t.Helper()
	s, err := pki.Open(dir, nil)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// copyCredentials returns a copy of a node's keys and certificates.
func copyCredentials(t *testing.T, h *lab.Host) *pki.Store {
	t.Helper()
	dir := filepath.Join(t.TempDir(), h.Name)
	if err := os.CopyFS(dir, os.DirFS(pkiOf(h))); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(filepath.Join(dir, "machine.key"), 0o600); err != nil {
		t.Fatal(err)
	}
	return storeOf(t, dir)
}

// backdate gives a node the certificate that the CA would have issued at an earlier time.
func backdate(t *testing.T, s *pki.Store, ca *pki.CA, h *lab.Host, then time.Time) {
	t.Helper()
	request, err := s.Request()
	if err != nil {
		t.Fatal(err)
	}
	key, err := pki.ParseRequest(request)
	if err != nil {
		t.Fatal(err)
	}
	c, err := ca.Machine(s.Identity(), key, then, h.Addr)
	if err == nil {
		err = s.Renewed(c)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// installOldCA stores a backdated CA on the host that will found the cluster.
func installOldCA(t *testing.T, h *lab.Host, old time.Duration) *pki.CA {
	t.Helper()
	store, err := pki.Open(pkiOf(h), ago(old))
	if err != nil {
		t.Fatal(err)
	}
	sealer, err := seal.Load(filepath.Join(h.Data, "seal.key"))
	if err != nil {
		t.Fatal(err)
	}
	ca, err := pki.NewCA("lab", time.Now().Add(-old))
	if err == nil {
		err = store.KeepCA(sealer, ca)
	}
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

// trustFixture is a cluster, with outside hosts that try to gain access.
type trustFixture struct {
	*lab.Cluster
	t         *testing.T
	ca        *pki.CA
	node      *lab.Host // a worker node
	foreign   *lab.Host // the only node of another cluster with the same name, in the same Consul
	outsider  *lab.Host // never a member
	usedToken string    // the token that the node joined with
}

// For binds the cluster to a subtest.
func (c *trustFixture) For(t *testing.T) *trustFixture {
	part := *c
	part.t, part.Cluster = t, c.Cluster.For(t)
	part.node, part.foreign, part.outsider = c.node.For(t), c.foreign.For(t), c.outsider.For(t)
	return &part
}

func newTrustFixture(t *testing.T) *trustFixture {
	t.Helper()
	c := &trustFixture{t: t, Cluster: e2e.NewCluster(t).WithConsul()}
	c.foreign, c.outsider = c.Host("foreign"), c.Host("x")
	c.foreign.Up()
	c.foreign.Down() // so that another cluster with its name can start
	for i, role := range []string{"server", "server", "server", "node"} {
		h := c.Host(fmt.Sprintf("m%d", i+1))
		if i == 0 {
			// The CA must predate the three-day-old certificates that backdate issues.
			c.ca = installOldCA(t, h, 4*24*time.Hour)
		} else {
			c.usedToken = strings.TrimSpace(c.Hosts[0].Troupe("token", "create", "--role", role))
			h.Options.Flags = append(h.Options.Flags, "--join", c.usedToken)
		}
		h.Up()
		c.Hosts = append(c.Hosts, h)
	}
	c.node = c.Hosts[3]
	c.foreign.Up()
	lab.Eventually(t, e2e.Timeout, "all servers vote", func() error { return c.Voters(c.Hosts[0], 3) })
	return c
}

// nodes lists the cluster's Nodes with their machine IDs.
func (c *trustFixture) nodes() string {
	c.t.Helper()
	return c.Hosts[0].Troupe("get", "nodes", "-o", `jsonpath={range .items[*]}{.metadata.name} {.metadata.uid} {.metadata.annotations.troupe\.sh/machine-id}{"\n"}{end}`)
}

// assertUpFails checks that "troupe up" fails on a non-member, with the given messages.
func (c *trustFixture) assertUpFails(t *testing.T, h *lab.Host, wantTexts []string, flags ...string) {
	t.Helper()
	out, stderr, code := h.TryUp(flags...)
	if code == 0 {
		t.Errorf("troupe up succeeded, want a failure: %s", out)
	}
	for _, want := range wantTexts {
		if !strings.Contains(stderr, want) {
			t.Errorf("the error lacks %q: %s", want, stderr)
		}
	}
	if left := h.Processes("trouped"); len(left) > 0 {
		t.Errorf("agents are left: %v", left)
		h.Down()
	}
}

// TestTrust checks who can join a cluster and what a node's certificate permits. The subtests run in order on
// three servers and a worker. Besides the API, a server offers Raft (the journal), messages between agents (the
// actors' port), and each node's watch stream of the objects that it needs (its feed).
func TestTrust(t *testing.T) {
	t.Parallel()
	c := newTrustFixture(t)
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	c.Hosts[0].TroupeIn(e2e.WebManifest(4, "troupe-test"), "apply", "-f", "-")
	c.Hosts[0].Troupe("rollout", "status", "deployment", "web", "--timeout=3m")
	for _, part := range []struct {
		name string
		run  func(*testing.T, *trustFixture)
	}{
		{"tokens", invalidTokens},
		{"invalid settings", invalidSettings},
		{"a compromised worker", compromisedWorker},
		{"untrusted clients", untrustedClients},
		{"authorization of gRPC methods", grpcAuthorization},
		{"clients survive a leader change", leaderLostToClients},
		{"everything was off for three days", threeDaysOff},
		{"a removed node", removedNode},
		{"a server removed while it is down", removedServer},
		{"a removed leader", removedLeader},
	} {
		t.Run(part.name, func(t *testing.T) { part.run(t, c.For(t)) })
	}
}

// invalidTokens checks that malformed tokens and tokens that are no longer valid admit no node.
func invalidTokens(t *testing.T, c *trustFixture) {
	before := c.nodes()
	fresh := strings.TrimSpace(c.Hosts[0].Troupe("token", "create", "--role", "node"))
	good, err := pki.ParseToken(fresh)
	if err != nil {
		t.Fatal(err)
	}
	raised := good
	raised.Role = pki.RoleServer
	short := strings.TrimSpace(c.Hosts[1].Troupe("token", "create", "--role", "node", "--ttl", "1s"))
	// A token's third field, between underscores, is the ID that "token list" shows.
	lab.Eventually(t, e2e.Timeout, "the short token has expired", func() error {
		if out := c.Hosts[1].Troupe("token", "list"); strings.Contains(out, strings.Split(short, "_")[2]) {
			return errors.New(out)
		}
		return nil
	})
	notValid := []string{"the join token is not valid: it is wrong, has expired or was used", "troupe token create"}
	for name, q := range map[string]struct {
		token string
		want  []string
	}{
		"garbage":           {"letmein", []string{"--join", "the join token is incomplete", "troupe token create"}},
		"cut":               {fresh[:len(fresh)-2], []string{"--join", "incomplete or mistyped"}},
		"wrong":             {pki.NewToken(pki.RoleNode, good.CA).Text(), notValid},
		"expired":           {short, notValid},
		"used":              {c.usedToken, notValid},
		"for another role":  {raised.Text(), notValid},
		"another cluster's": {pki.NewToken(pki.RoleNode, [32]byte{1}).Text(), []string{"the token is for another cluster", "--cluster and --consul"}},
	} {
		t.Run(name, func(t *testing.T) { c.assertUpFails(t, c.outsider.For(t), q.want, "--join", q.token) })
	}
	if _, stderr, code := c.Hosts[0].TryTroupe("", "token", "create", "--role", "node", "--ttl", "721h"); code == 0 || !strings.Contains(stderr, "between 1s and 720h") {
		t.Errorf("a lifetime above 720h must be refused: %s", stderr)
	}
	if now := c.nodes(); now != before {
		t.Errorf("nodes are %s, were %s", now, before)
	}
	if out := c.Hosts[2].Troupe("token", "list"); !strings.Contains(out, good.ID) {
		t.Errorf("the failed joins consumed the valid token: %s", out)
	}
}

// invalidSettings starts nodes with invalid settings.
func invalidSettings(t *testing.T, c *trustFixture) {
	before := c.nodes()
	token := strings.TrimSpace(c.Hosts[0].Troupe("token", "create", "--role", "node"))
	withoutAddresses := pki.NewToken(pki.RoleNode, [32]byte{1}).Text()
	for name, q := range map[string]struct {
		host  *lab.Host
		flags []string
		want  []string
	}{
		"a node name in use":               {c.outsider, []string{"--name", "m2", "--join", token}, []string{`node "m2" belongs to another host`, "choose another --name", "delete that node first"}},
		"Consul is unreachable":            {c.outsider, []string{"--consul", c.Net.Addr().String() + ":1"}, []string{"Consul", c.Net.Addr().String() + ":1", "start Consul, or correct --consul"}},
		"an address that is not its own":   {c.outsider, []string{"--advertise", "192.168.77.7", "--join", token}, []string{"--advertise 192.168.77.7", "no network interface of this host has that address"}},
		"a malformed Consul address":       {c.outsider, []string{"--consul", "nowhere"}, []string{`"nowhere" for "--consul"`, "use HOST:PORT"}},
		"an existing cluster's name":       {c.outsider, nil, []string{"cluster lab already exists", "pass the token to --join", "choose another --cluster"}},
		"no server of that cluster":        {c.outsider, []string{"--cluster", "other", "--join", withoutAddresses, "--wait", "3s"}, []string{"no server of cluster other is registered in Consul", "check --consul"}},
		"the directory of another cluster": {c.foreign, []string{"--join", token}, []string{"--join", "belongs to cluster", "troupe down --purge"}},
		"a directory, and another cluster": {c.foreign, []string{"--cluster", "other"}, []string{"--cluster other", "belongs to cluster lab"}},
		"a directory, and another name":    {c.foreign, []string{"--name", "other"}, []string{"--name other", "node foreign of cluster lab"}},
	} {
		t.Run(name, func(t *testing.T) {
			h := q.host.For(t)
			if q.host == c.foreign {
				h.Down()
				defer h.Up()
			}
			out, stderr, code := h.TryUp(q.flags...)
			for _, want := range q.want {
				if code == 0 || !strings.Contains(stderr, want) {
					t.Errorf("exit code %d, the error lacks %q: %s%s", code, want, out, stderr)
				}
			}
			if len(h.Processes("trouped")) > 0 { // the agent keeps retrying after the command has given up
				h.Down()
			}
		})
	}
	t.Run("a token on a member", func(t *testing.T) {
		h := c.node.For(t)
		out, _, _ := h.TryUp("--join", token)
		if !strings.Contains(out, "runs already") {
			t.Errorf("want a note that the agent is already running, got: %s", out)
		}
	})
	t.Run("clock skew", func(t *testing.T) {
		parsed, err := pki.ParseToken(token)
		if err != nil {
			t.Fatal(err)
		}
		store := storeOf(t, t.TempDir())
		request, err := store.Request()
		if err != nil {
			t.Fatal(err)
		}
		config := pki.Joining(parsed.CA, time.Now)
		config.NextProtos = []string{"h2"}
		_, err = messages.NewClusterClient(connect(t, c.outsider, hostPort(c.Hosts[1], agentPort), config)).Join(t.Context(), &messages.Join{
			Token: token, Node: "x", Address: c.outsider.Addr.String(), Port: 7420, CertificateRequest: request, Now: timestamppb.New(ago(time.Hour)()),
		})
		if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "synchronize both clocks (NTP)") {
			t.Errorf("error = %v, want FailedPrecondition with advice on clocks", err)
		}
	})
	t.Run("two clusters of one name", func(t *testing.T) {
		for _, h := range []*lab.Host{c.Hosts[0], c.foreign} {
			lab.Eventually(t, e2e.Timeout, h.Name+" logs the name conflict", func() error {
				if text, err := os.ReadFile(filepath.Join(h.Data, "trouped.log")); err != nil || !strings.Contains(string(text), "another cluster with the same name is registered in Consul") || !strings.Contains(string(text), "--cluster") {
					return fmt.Errorf("the log lacks the warning: %w", err)
				}
				return nil
			})
		}
		if m := lab.MembersOf(t, c.foreign); len(m.Members) != 1 {
			t.Errorf("the other cluster must have one member: %+v", m)
		}
	})
	if now := c.nodes(); now != before {
		t.Errorf("nodes are %s, were %s", now, before)
	}
	lab.Eventually(t, e2e.Timeout, "all servers vote", func() error { return c.Voters(c.Hosts[0], 3) })
	if out := c.Hosts[0].Troupe("token", "list"); !strings.Contains(out, strings.Split(token, "_")[2]) {
		t.Errorf("the unused token is gone: %s", out)
	}
}

// threeDaysOff stops all nodes, and starts them concurrently with certificates from three days ago. Node certificates
// last 24 hours, so all have expired, and the nodes must renew them by themselves.
func threeDaysOff(t *testing.T, c *trustFixture) {
	all := func(do func(*lab.Host)) {
		var each sync.WaitGroup
		for _, h := range c.Hosts {
			each.Go(func() { do(h) })
		}
		each.Wait()
	}
	all(func(h *lab.Host) {
		if out, stderr, code := h.TryTroupe("", "down", "--data-dir", h.Data, "--run-dir", h.Run); code != 0 {
			t.Errorf("%s: %s%s", h.Name, out, stderr)
		}
	})
	for _, h := range c.Hosts {
		s := storeOf(t, pkiOf(h))
		backdate(t, s, c.ca, h, time.Now().Add(-3*24*time.Hour))
		if !s.Certificate().NotAfter.Before(time.Now().Add(-24 * time.Hour)) {
			t.Fatalf("the certificate of %s is valid until %s", h.Name, s.Certificate().NotAfter)
		}
	}
	all(func(h *lab.Host) {
		if out, stderr, code := h.TryUp(); code != 0 {
			t.Errorf("%s: %s%s", h.Name, out, stderr)
		}
	})
	lab.Eventually(t, e2e.Timeout, "three servers vote", func() error { return c.Voters(c.Hosts[0], 3) })
	c.Hosts[1].Troupe("rollout", "status", "deployment", "web", "--timeout=3m")
	lab.Eventually(t, e2e.Timeout, "all pods answer", func() error {
		on, at := e2e.WebPlacement(t, c.Hosts[1])
		if len(on) != 4 {
			return fmt.Errorf("pods on %v", on)
		}
		for name, address := range at {
			if _, err := e2e.Get(c.Hosts[0], "http://"+address+":8080/"); err != nil {
				return fmt.Errorf("%s on %s: %w", name, on[name], err)
			}
		}
		return nil
	})
	for _, h := range c.Hosts {
		if end := storeOf(t, pkiOf(h)).Certificate().NotAfter; !end.After(time.Now()) {
			t.Errorf("the certificate of %s is valid until %s", h.Name, end)
		}
	}
}

func hostPort(h *lab.Host, port string) string { return net.JoinHostPort(h.Addr.String(), port) }

// connect returns a gRPC connection from a host.
func connect(t *testing.T, from *lab.Host, address string, config *tls.Config) *grpc.ClientConn {
	t.Helper()
	c, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(credentials.NewTLS(config)),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return from.Dial(ctx, "tcp", address) }))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// clientTLS returns a configuration that presents the certificate of s, or none if s is nil. It does not
// verify the server.
func clientTLS(s *pki.Store, protocols ...string) *tls.Config {
	c := &tls.Config{InsecureSkipVerify: true, NextProtos: protocols}
	if s != nil {
		c.GetClientCertificate = s.ToServer().GetClientCertificate
	}
	return c
}

// openActorStream opens a stream to the port for actors, as another agent does.
func openActorStream(t *testing.T, from, to *lab.Host, s *pki.Store) (*intruder, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*e2e.Timeout)
	t.Cleanup(cancel)
	stream, err := remote.NewRemotingClient(connect(t, from, hostPort(to, actorsPort), clientTLS(s, "h2"))).Receive(ctx)
	return &intruder{t: t, stream: stream, to: hostPort(to, actorsPort)}, err
}

// intruder sends raw remoting messages to another node's actors.
type intruder struct {
	t        *testing.T
	stream   remote.Remoting_ReceiveClient
	to       string
	requests uint64
}

// commit requests one change while claiming to be a server. It addresses the gate, the actor that receives other nodes'
// requests.
func (i *intruder) commit(c command.Change) {
	i.t.Helper()
	body, err := envelope.EncodeCommit(&command.Commit{ID: uuid.NewString(), Author: command.Author{User: "intruder"}, Changes: []command.Change{c}})
	if err != nil {
		i.t.Fatal(err)
	}
	i.requests++
	e := envelope.Request(messages.EnvelopeKind_ENVELOPE_KIND_COMMIT_CHANGES, 1<<62+i.requests, body)
	envelope.Sign(e, pki.Identity{Node: "m1", Machine: uuid.NewString(), Server: true}) // a lie
	data, err := proto.Marshal(e)
	if err != nil {
		i.t.Fatal(err)
	}
	_ = i.stream.Send(&remote.RemoteMessage{MessageType: &remote.RemoteMessage_MessageBatch{MessageBatch: &remote.MessageBatch{ // callers check the effect
		TypeNames: []string{string(e.ProtoReflect().Descriptor().FullName())}, Targets: []*protoactor.PID{protoactor.NewPID(i.to, trees.GatePath)},
		Envelopes: []*remote.MessageEnvelope{{MessageData: data}},
	}}})
}

// createChange is the change that creates an object.
func createChange[T api.Object](t *testing.T, o T) command.Change {
	t.Helper()
	prepared, err := strategy.Prepare(o)
	if err != nil {
		t.Fatal(err)
	}
	return command.Change{Op: command.Create, Key: api.KeyOf(prepared), Object: prepared}
}

// eventOf returns an Event about a node, which that node is permitted to write.
func eventOf(node, name string) *corev1.Event {
	now := metav1.Now()
	return &corev1.Event{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Event"}, ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		InvolvedObject: corev1.ObjectReference{Kind: "Node", Name: node}, Reason: "Tried", Message: "by hand", Type: corev1.EventTypeNormal,
		Source: corev1.EventSource{Component: "by-hand", Host: node}, ReportingController: "by-hand", ReportingInstance: node,
		FirstTimestamp: now, LastTimestamp: now, Count: 1,
	}
}

// getStatus gets a path of the API by TLS.
func getStatus(t *testing.T, from, to *lab.Host, s *pki.Store, path string) (code int, err error) {
	t.Helper()
	client := &http.Client{Timeout: e2e.Timeout, Transport: &http.Transport{DialContext: from.Dial, TLSClientConfig: clientTLS(s), DisableKeepAlives: true}}
	r, err := client.Get("https://" + hostPort(to, agentPort) + path)
	if err != nil {
		return 0, err
	}
	defer r.Body.Close()
	_, err = io.Copy(io.Discard, r.Body)
	return r.StatusCode, err
}

// feedKeys requests a node's feed, and returns the keys of its objects.
func feedKeys(t *testing.T, from, to *lab.Host, s *pki.Store, node string) (keys []string, err error) {
	t.Helper()
	stream, err := messages.NewFeedsClient(connect(t, from, hostPort(to, agentPort), clientTLS(s, "h2"))).FollowFeed(t.Context(), &messages.FollowFeed{Node: node})
	for err == nil {
		var part *messages.FeedPart
		if part, err = stream.Recv(); err != nil {
			break
		}
		for _, data := range part.GetChanges() {
			var c messages.FeedChange
			if err := proto.Unmarshal(data, &c); err != nil {
				t.Fatal(err)
			}
			keys = append(keys, c.GetKey().GetResource()+"/"+c.GetKey().GetNamespace()+"/"+c.GetKey().GetName())
		}
		if !part.GetMore() {
			return keys, nil
		}
	}
	return nil, err
}

// assertNoRaftAccess checks that the holder of s is not accepted as a Raft peer.
func assertNoRaftAccess(t *testing.T, from, to *lab.Host, s *pki.Store) {
	t.Helper()
	raw, err := from.Dial(t.Context(), "tcp", hostPort(to, agentPort))
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	c := tls.Client(raw, clientTLS(s, journalProtocol))
	_ = c.SetDeadline(time.Now().Add(e2e.Timeout))
	if _, err = c.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("%s did not close the Raft connection: %v", to.Name, err)
	}
}

// awaitRejected waits until a server rejects a removed node.
func awaitRejected(t *testing.T, from, to *lab.Host, s *pki.Store) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, to.Name+" rejects the removed node", func() error {
		if code, err := getStatus(t, from, to, s, "/api/v1/nodes"); err == nil && code == http.StatusOK {
			return errors.New("it answers")
		}
		return nil
	})
}

// assertNoAccess checks that a server denies the holder of s on every port.
func (c *trustFixture) assertNoAccess(t *testing.T, from, to *lab.Host, s *pki.Store, node string) {
	t.Helper()
	assertNoRaftAccess(t, from, to, s)
	if i, err := openActorStream(t, from, to, s); err == nil { // else the handshake has failed
		i.commit(createChange(t, eventOf(node, "of-nobody")))
		if response, err := i.stream.Recv(); err == nil || status.Code(err) == codes.DeadlineExceeded {
			t.Errorf("the actor stream was not rejected: %v, %v", response, err)
		}
	}
	for _, path := range []string{"/api/v1/namespaces/default/secrets", "/api/v1/nodes"} {
		if code, err := getStatus(t, from, to, s, path); err == nil && code != http.StatusUnauthorized && code != http.StatusForbidden {
			t.Errorf("%s: status %d, want 401 or 403", path, code)
		}
	}
	if keys, _ := feedKeys(t, from, to, s, node); len(keys) > 0 { // a removed node gets an empty feed
		t.Errorf("the feed has %v, want nothing", keys)
	}
	conn := connect(t, from, hostPort(to, agentPort), clientTLS(s, "h2"))
	if token, err := messages.NewClusterClient(conn).CreateToken(t.Context(), &messages.CreateToken{Role: "server"}); err == nil {
		t.Errorf("CreateToken was not denied: %v", token)
	}
	if _, err := messages.NewMembersClient(conn).ListMembers(t.Context(), &messages.ListMembers{}); err == nil {
		t.Error("ListMembers was not denied")
	}
	if _, err := to.Client().CoreV1().Events("default").Get(t.Context(), "of-nobody", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("reading the unauthorized Event returned %v, want NotFound", err)
	}
}

// compromisedWorker uses a worker node's credentials for requests beyond its permissions.
func compromisedWorker(t *testing.T, c *trustFixture) {
	leader, s := c.Leader(c.Hosts[0]), copyCredentials(t, c.node)
	client := leader.Client().CoreV1()
	for name, node := range map[string]string{"mine": c.node.Name, "theirs": "m1"} {
		leader.Troupe("create", "secret", "generic", name, "--from-literal=k=v")
		leader.TroupeIn(e2e.PodManifest(name, "troupe-test", []string{"serve"}, "nodeName: "+node, "volumes: [{name: v, secret: {secretName: "+name+"}}]"), "apply", "-f", "-")
	}
	for _, name := range []string{"mine", "theirs"} {
		e2e.WaitPod(t, leader, name, "runs", func(p *corev1.Pod) bool { return p.Status.Phase == corev1.PodRunning })
	}
	node, err := client.Nodes().Get(t.Context(), "m1", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	node.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}
	node.Status.NodeInfo.KernelVersion = "by hand"
	theirs, err := client.Pods("default").Get(t.Context(), "theirs", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	theirs.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"}
	theirs.Status.Message = "by hand"
	secret := &corev1.Secret{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"}, ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "by-hand"}}
	bound := &corev1.Pod{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"}, ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "by-hand"},
		Spec: corev1.PodSpec{NodeName: "m1", Containers: []corev1.Container{{Name: "c", Image: "troupe-test"}}},
	}
	i, err := openActorStream(t, c.node, c.Leader(c.Hosts[0]), s) // another may lead by now
	if err != nil {
		t.Fatal(err)
	}
	for _, change := range []command.Change{
		{Op: command.Status, Key: api.KeyOf(node), Object: node, UID: node.UID},
		{Op: command.Status, Key: api.KeyOf(theirs), Object: theirs, UID: theirs.UID},
		{Op: command.Delete, Key: api.KeyOf(theirs), UID: theirs.UID},
		{Op: command.Delete, Key: api.Key{Resource: "nodes", Name: "m1"}, UID: node.UID},
		{Op: command.Delete, Key: api.Key{Resource: api.Secrets, Namespace: "default", Name: "theirs"}},
		createChange(t, secret), createChange(t, bound), createChange(t, eventOf("m1", "of-another")),
	} {
		i.commit(change)
	}
	i.commit(createChange(t, eventOf(c.node.Name, "its-own"))) // permitted, and processed after the forbidden commits
	lab.Eventually(t, e2e.Timeout, "its own event is there", func() error {
		_, err := client.Events("default").Get(t.Context(), "its-own", metav1.GetOptions{})
		return err
	})
	if now, err := client.Nodes().Get(t.Context(), "m1", metav1.GetOptions{}); err != nil || now.UID != node.UID || now.Status.NodeInfo.KernelVersion == "by hand" {
		t.Errorf("the worker changed or deleted node m1: %v, %+v", err, now.Status)
	}
	if now, err := client.Pods("default").Get(t.Context(), "theirs", metav1.GetOptions{}); err != nil || now.UID != theirs.UID || now.Status.Message == "by hand" || now.DeletionTimestamp != nil {
		t.Errorf("the worker changed or deleted another node's pod: %v, %+v", err, now.Status)
	}
	if _, err := client.Secrets("default").Get(t.Context(), "theirs", metav1.GetOptions{}); err != nil {
		t.Errorf("the worker deleted another node's Secret: %v", err)
	}
	for what, get := range map[string]func() error{
		"a secret": func() error {
			_, err := client.Secrets("default").Get(t.Context(), "by-hand", metav1.GetOptions{})
			return err
		},
		"a pod": func() error {
			_, err := client.Pods("default").Get(t.Context(), "by-hand", metav1.GetOptions{})
			return err
		},
		"another's event": func() error {
			_, err := client.Events("default").Get(t.Context(), "of-another", metav1.GetOptions{})
			return err
		},
	} {
		if err := get(); !apierrors.IsNotFound(err) {
			t.Errorf("%s: error = %v, want NotFound", what, err)
		}
	}

	keys, err := feedKeys(t, c.node, leader, s, c.node.Name)
	if err != nil || !slices.Contains(keys, "secrets/default/mine") || !slices.Contains(keys, "pods/default/mine") {
		t.Errorf("the worker's feed lacks its pod or Secret: %v, %v", keys, err)
	}
	for _, key := range keys {
		if strings.HasPrefix(key, "secrets/") && key != "secrets/default/mine" || key == "pods/default/theirs" {
			t.Errorf("its feed holds %s", key)
		}
	}
	if keys, err := feedKeys(t, c.node, leader, s, "m1"); status.Code(err) != codes.PermissionDenied {
		t.Errorf("another node's feed was not denied: %v, %v", keys, err)
	}
	if code, err := getStatus(t, c.node, leader, s, "/api/v1/namespaces/default/secrets/theirs"); err != nil || code != http.StatusForbidden {
		t.Errorf("reading another node's Secret: status %d, want 403: %v", code, err)
	}
	conn := connect(t, c.node, hostPort(leader, agentPort), clientTLS(s, "h2"))
	if _, err := messages.NewClusterClient(conn).CreateToken(t.Context(), &messages.CreateToken{Role: "server"}); status.Code(err) != codes.PermissionDenied {
		t.Errorf("CreateToken was not denied: %v", err)
	}
	assertNoRaftAccess(t, c.node, leader, s)
}

// untrustedClients checks clients with another cluster's certificate, an expired one, or none.
func untrustedClients(t *testing.T, c *trustFixture) {
	old := copyCredentials(t, c.node)
	backdate(t, old, c.ca, c.node, time.Now().Add(-3*24*time.Hour))
	for name, q := range map[string]struct {
		store *pki.Store
		node  string
	}{
		"a server of another cluster": {copyCredentials(t, c.foreign), "m4"},
		"an old certificate":          {old, "m4"},
		"no certificate":              {nil, "m4"},
	} {
		t.Run(name, func(t *testing.T) {
			part := c.For(t)
			part.assertNoAccess(t, part.outsider, part.Hosts[1], q.store, q.node)
		})
	}
	// Renewal is what an expired certificate still permits, so that a member can return after a long outage.
	t.Run("an old certificate is renewed", func(t *testing.T) {
		conn := connect(t, c.outsider, hostPort(c.Hosts[1], agentPort), clientTLS(old, "h2"))
		if _, err := messages.NewClusterClient(conn).Renew(t.Context(), &messages.Renew{}); err != nil {
			t.Error(err)
		}
	})
}

// leaderLostToClients checks that the CLI and the SDK keep working through a change of leader, at any
// member.
func leaderLostToClients(t *testing.T, c *trustFixture) {
	leader := c.Leader(c.Hosts[0])
	file := filepath.Join(t.TempDir(), "ann")
	leader.Troupe("credential", "create", "--user", "ann", "--group", "system:masters", file)
	for _, h := range c.Hosts {
		logins := [][]string{{"--credential", file}}
		if h.Name != c.node.Name {
			logins = append(logins, nil) // a server's own socket
		}
		for _, login := range logins {
			e2e.WaitOutput(t, h, "web", append(login, "get", "deployment", "web", "-o", "name")...)
			lab.Eventually(t, e2e.Timeout, fmt.Sprintf("members %v on %s names the leader", login, h.Name), func() error {
				leader = c.Leader(c.Hosts[0]) // a busy cluster may hold an election at any time
				if out, stderr, _ := h.TryTroupe("", append(login, "members")...); !strings.Contains(out, leader.Name+" leads") {
					return errors.New(out + stderr)
				}
				return nil
			})
		}
	}
	var at *lab.Host
	for _, h := range c.Hosts[:3] {
		if h.Name != leader.Name {
			at = h
		}
	}
	maps := sdk.For[*corev1.ConfigMap](e2e.DialSDK(t, at)).Namespace("default")
	written := map[string]bool{}
	write := func(name string) error {
		_, err := maps.Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{})
		if err == nil || errors.Is(err, sdk.ErrAlreadyExists) {
			written[name], err = true, nil
		}
		return err
	}
	for n := range 3 {
		if err := write(fmt.Sprintf("before-%d", n)); err != nil {
			t.Error(err)
		}
	}
	leader.Kill()
	lab.Eventually(t, e2e.Timeout, "the SDK writes at a member", func() error { return write("after") })
	lab.Eventually(t, e2e.Timeout, "the CLI writes by a credential, from a worker", func() error {
		_, stderr, code := c.node.TryTroupe("", "--credential", file, "label", "configmap", "after", "by=ann", "--overwrite", "--request-timeout=2s")
		if code != 0 {
			return errors.New(stderr)
		}
		return nil
	})
	leader.Up()
	lab.Eventually(t, e2e.Timeout, "three servers vote", func() error { return c.Voters(at, 3) })
	for name := range written {
		if _, err := sdk.For[*corev1.ConfigMap](e2e.DialSDK(t, leader)).Namespace("default").Get(t.Context(), name, metav1.GetOptions{}); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// removedNode keeps using a removed node's credentials while another node has its name.
func removedNode(t *testing.T, c *trustFixture) {
	leader, s := c.Leader(c.Hosts[0]), copyCredentials(t, c.node)
	open, err := openActorStream(t, c.node, leader, s)
	if err != nil {
		t.Fatal(err)
	}
	open.commit(createChange(t, eventOf(c.node.Name, "before")))
	events := leader.Client().CoreV1().Events("default")
	lab.Eventually(t, e2e.Timeout, "its event is there", func() error {
		_, err := events.Get(t.Context(), "before", metav1.GetOptions{})
		return err
	})
	leader.Troupe("delete", "node", c.node.Name)
	c.Hosts[1].Troupe("get", "nodes") // the read makes this server catch up
	c.assertNoAccess(t, c.node, c.Hosts[1], s, c.node.Name)
	lab.Eventually(t, e2e.Timeout, "the node logs that it was removed", func() error {
		text, err := os.ReadFile(filepath.Join(c.node.Data, "trouped.log"))
		if err == nil && !strings.Contains(string(text), "this node was removed from its cluster") {
			err = errors.New("the log lacks the message")
		}
		return err
	})
	assertRemovalExplained(t, c.node) // its agent is running
	c.node.Down()
	assertRemovalExplained(t, c.node)
	c.node.Down("--purge")
	if out, stderr, code := c.node.TryUp("--join", strings.TrimSpace(leader.Troupe("token", "create", "--role", "node"))); code != 0 {
		t.Fatalf("join again: %s%s", out, stderr)
	}
	if storeOf(t, pkiOf(c.node)).Machine() == s.Machine() {
		t.Error("the node joined again with its old machine ID")
	}
	open.commit(createChange(t, eventOf(c.node.Name, "after"))) // over the connection from before the removal
	if _, err := open.stream.Recv(); status.Code(err) != codes.Unauthenticated {
		t.Errorf("the old stream returned %v, want Unauthenticated", err)
	}
	c.assertNoAccess(t, c.outsider, leader, s, c.node.Name)
	if _, err := events.Get(t.Context(), "after", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("reading the removed node's Event returned %v, want NotFound", err)
	}
	conn := connect(t, c.outsider, hostPort(leader, agentPort), clientTLS(s, "h2"))
	if _, err := messages.NewClusterClient(conn).Renew(t.Context(), &messages.Renew{}); status.Code(err) != codes.PermissionDenied {
		t.Errorf("renewing the removed node's certificate returned %v, want PermissionDenied", err)
	}
}

// assertRemovalExplained checks that "troupe up" on a removed node reports the removal and the remedy.
func assertRemovalExplained(t *testing.T, h *lab.Host) {
	t.Helper()
	_, stderr, code := h.TryUp()
	for _, want := range []string{"is no longer a member of cluster lab", "troupe down --purge", "--join TOKEN"} {
		if code == 0 || !strings.Contains(stderr, want) {
			t.Errorf("up on %s: %d, %s; want %q", h.Name, code, stderr, want)
		}
	}
}

// runPodsEverywhere runs a pod of the Deployment on each node.
func (c *trustFixture) runPodsEverywhere(at *lab.Host) {
	c.t.Helper()
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	at.Troupe("scale", "deployment", "web", "--replicas=12")
	at.Troupe("rollout", "status", "deployment", "web", "--timeout=3m")
}

// awaitNoContainers waits until a node runs no containers.
func awaitNoContainers(t *testing.T, h *lab.Host) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, h.Name+" runs nothing", func() error {
		running, err := h.TryCtr("tasks", "ls", "-q")
		if err == nil && running != "" {
			err = fmt.Errorf("still there: %s", running)
		}
		return err
	})
}

// removedServer removes a server whose agent is down and whose containers are running. The server
// returns with a journal that predates its removal.
func removedServer(t *testing.T, c *trustFixture) {
	leader := c.Leader(c.Hosts[0])
	gone := c.Hosts[1]
	if gone == leader {
		gone = c.Hosts[2]
	}
	c.runPodsEverywhere(leader)
	if gone.Ctr("tasks", "ls", "-q") == "" {
		t.Fatal("it runs no pod")
	}
	gone.Kill()
	leader.Troupe("delete", "node", gone.Name)
	lab.Eventually(t, e2e.Timeout, "two vote", func() error { return c.Voters(leader, 2) })
	assertRemovalExplained(t, gone)
	awaitNoContainers(t, gone)
	gone.Down("--purge")
	i := slices.Index(gone.Options.Flags, "--join")
	gone.Options.Flags = slices.Delete(gone.Options.Flags, i, i+2) // the token was used
	c.Invite(gone, "server")
	gone.Up()
	lab.Eventually(t, e2e.Timeout, "three vote", func() error { return c.Voters(leader, 3) })
}

// removedLeader removes the current leader from the cluster.
func removedLeader(t *testing.T, c *trustFixture) {
	leader := c.Leader(c.Hosts[0])
	c.runPodsEverywhere(leader)
	s := copyCredentials(t, leader)
	var rest []*lab.Host
	for _, h := range c.Hosts[:3] {
		if h.Name != leader.Name {
			rest = append(rest, h)
		}
	}
	rest[0].Troupe("delete", "node", leader.Name, "--wait=false") // waiting for the deletion would need a leader
	lab.Eventually(t, e2e.Timeout, "another one leads, two vote, and take writes", func() error {
		m := lab.MembersOf(t, rest[1])
		if m.Leader == "" || m.Leader == leader.Name {
			return fmt.Errorf("%+v", m)
		}
		if err := c.Voters(rest[1], 2); err != nil {
			return err
		}
		_, stderr, code := rest[0].TryTroupe("", "label", "deployment", "web", "without="+leader.Name, "--overwrite", "--request-timeout=2s")
		if code != 0 {
			return errors.New(stderr)
		}
		return nil
	})
	for _, h := range rest {
		awaitRejected(t, leader, h, s)
		c.assertNoAccess(t, leader, h, s, leader.Name)
	}
	lab.Eventually(t, e2e.Timeout, "the remaining servers vote", func() error { return c.Voters(rest[0], 2) })
	awaitNoContainers(t, leader)
}
