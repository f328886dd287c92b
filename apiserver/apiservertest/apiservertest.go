// Package apiservertest serves the REST and gRPC APIs on an in-memory journal, without nodes.
// It runs either the registry actor alone, which only stores writes, or the whole control
// tree.
package apiservertest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/apimachinery/pkg/version"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/kubernetes/pkg/apis/scheduling"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/addresses"
	"github.com/troupe-sh/troupe/actors/control/guests"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	nodeingress "github.com/troupe-sh/troupe/actors/node/ingress"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/builtin"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/agentapi"
	"github.com/troupe-sh/troupe/apiserver/auditlog"
	"github.com/troupe-sh/troupe/apiserver/dashboard/sources"
	"github.com/troupe-sh/troupe/apiserver/tokens"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/model"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/storage"
	"github.com/troupe-sh/troupe/internal/tracing"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// TB is the subset of [testing.TB] that a Server needs. Examples can implement it too.
type TB interface {
	Helper()
	Errorf(format string, args ...any)
	Fatal(args ...any)
	Fatalf(format string, args ...any)
	Cleanup(f func())
	TempDir() string
	Output() io.Writer
}

// Server is a running test API server.
type Server struct {
	Journal *model.Journal // an in-memory stand-in for the Raft datastore
	Store   *storage.Store
	API     *apiserver.Server
	Audit   *auditlog.Log // without a policy, until a test sets one
	Socket  string        // where it listens
	Runtime *fake.Runtime // no node tree starts containers in it
	CA      *pki.CA       // the cluster's
	Tokens  *tokens.Issuer

	GitVersion string // the version that the API server reports, read by [Server.Up]

	t           TB
	log         *slog.Logger
	historyDir  string // the directory of the history
	streams     apiserver.Streams
	controlTree func(actors.ControlDeps, ...supervise.Node) supervise.Node
	guests      []guests.Guest // the embedded Kubernetes controllers to run
	usage       atomic.Pointer[pod.Usage]

	dashboard  func(sources.Config) http.Handler
	replacedCA atomic.Pointer[pki.CA] // nil: CA signs

	agent *agent.Agent
	api   *agent.API
	http  *http.Server // at Socket
}

// Node is the node name that the server reports.
const Node = "n1"

const responseTimeout = time.Minute

// Option configures a server before it starts.
type Option func(*Server)

// WithDashboard also serves the web dashboard.
func WithDashboard(dashboard func(sources.Config) http.Handler) Option {
	return func(s *Server) { s.dashboard = dashboard }
}

// Start runs an API server without controllers until the test ends, and creates the namespace
// default. streams serves logs, exec, attach and port-forward, and can be nil. If it is also an
// [http.RoundTripper], it serves the requests that are proxied to pods.
func Start(t TB, streams apiserver.Streams, options ...Option) *Server {
	t.Helper()
	s := prepare(t, streams, actors.Registry)
	s.start(options...)
	s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceDefault}})
	return s
}

// StartControl is [Start] with all controllers, including the embedded Kubernetes controllers.
func StartControl(t TB, streams apiserver.Streams, options ...Option) *Server {
	t.Helper()
	return startControl(t, streams, guests.All, options)
}

// StartGuests is [StartControl] with only the given embedded controllers.
func StartGuests(t TB, streams apiserver.Streams, run ...guests.Guest) *Server {
	t.Helper()
	return startControl(t, streams, run, nil)
}

func startControl(t TB, streams apiserver.Streams, run []guests.Guest, options []Option) *Server {
	t.Helper()
	s := prepare(t, streams, actors.Control)
	s.guests = run
	s.start(options...)
	// Wait until the controllers have created the built-in objects, of which this PriorityClass is the last.
	changed := make(chan struct{}, 1)
	last := api.KeyOf(&schedulingv1.PriorityClass{ObjectMeta: metav1.ObjectMeta{Name: scheduling.SystemNodeCritical}})
	cursor := s.Journal.Hub().Subscribe(s.Journal.Hub().Seq(), func() { changed <- struct{}{} }, last.Resource)
	defer cursor.Close()
	for deadline := time.After(responseTimeout); ; {
		if _, ok := s.Journal.Hub().Get(last); ok {
			return s
		}
		// The cursor notifies only after a read that found no change.
		if changes, _, _ := cursor.Next(1); len(changes) > 0 {
			continue
		}
		select {
		case <-changed:
		case <-deadline:
			t.Fatal("timed out waiting for the controllers to create the built-in objects")
		}
	}
}

// noStreams rejects all pod streams.
type noStreams struct{}

func (noStreams) ServeLog(w http.ResponseWriter, _ *http.Request, _ *corev1.Pod, _ *corev1.PodLogOptions) {
	http.Error(w, "this test server has no node to serve pod streams", http.StatusNotImplemented)
}

func (noStreams) ServeExec(w http.ResponseWriter, _ *http.Request, _ *corev1.Pod, _ *corev1.PodExecOptions) {
	http.Error(w, "this test server has no node to serve pod streams", http.StatusNotImplemented)
}

func (noStreams) ServeAttach(w http.ResponseWriter, _ *http.Request, _ *corev1.Pod, _ *corev1.PodAttachOptions) {
	http.Error(w, "this test server has no node to serve pod streams", http.StatusNotImplemented)
}

func (noStreams) ServePortForward(w http.ResponseWriter, _ *http.Request, _ *corev1.Pod, _ *corev1.PodPortForwardOptions) {
	http.Error(w, "this test server has no node to serve pod streams", http.StatusNotImplemented)
}

var network = actors.Network{
	Pods:     netip.MustParsePrefix("10.244.0.0/16"),
	Services: api.ServiceRange{Prefix: netip.MustParsePrefix("10.96.0.0/16")},
	Domain:   "cluster.local",
}

func prepare(t TB, streams apiserver.Streams, control func(actors.ControlDeps, ...supervise.Node) supervise.Node) *Server {
	if streams == nil {
		streams = noStreams{}
	}
	log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	ca, err := pki.NewCA("test", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	key, err := ca.TokenKey()
	if err != nil {
		t.Fatal(err)
	}
	issuer, err := tokens.New(key, network.Domain)
	if err != nil {
		t.Fatal(err)
	}
	return &Server{
		CA:         ca,
		Tokens:     issuer,
		Journal:    model.New(model.Options{Decode: api.Decode}),
		Audit:      auditlog.New(log),
		Socket:     filepath.Join(t.TempDir(), "s"),
		Runtime:    fake.New(fake.Options{}),
		historyDir: t.TempDir(),
		t:          t, streams: streams, controlTree: control, log: log,

		GitVersion: "v1.36.3+troupe",
	}
}

func (s *Server) signer() *pki.CA { return cmp.Or(s.replacedCA.Load(), s.CA) }

// ReplaceCA makes ca sign certificates in place of CA, as the end of a rotation does.
func (s *Server) ReplaceCA(ca *pki.CA) {
	s.t.Helper()
	s.replacedCA.Store(ca)
	patch := fmt.Appendf(nil, `{"metadata": {"annotations": {%q: %q}}}`, pki.StateAnnotation, ca.Cluster())
	if _, err := s.Client("").CoreV1().Namespaces().Patch(context.Background(), pki.StateHolder.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		s.t.Fatal(err)
	}
}

func (s *Server) start(options ...Option) {
	for _, apply := range options {
		apply(s)
	}
	s.t.Helper()
	s.Up()
	cleanUpOnce(s.t, s.Down)
}

// cleanUpOnce is t.Cleanup, but forgets f after calling it. Package testing keeps the cleanup functions of parallel
// tests until the last test has ended, and with them every server.
func cleanUpOnce(t TB, f func()) { t.Cleanup(sync.OnceFunc(f)) }

// Up starts an agent on the journal and listens at the socket.
func (s *Server) Up() {
	s.t.Helper()
	historyStore, err := history.Open(history.Options{Dir: s.historyDir, Hub: s.Journal.Hub, Log: s.log, Limits: history.Limits{Age: time.Hour, Bytes: 1 << 30}})
	if err != nil {
		s.t.Fatal(err)
	}
	s.agent = agent.New(agent.Config{
		History: historyStore, Dashboard: s.dashboard,
		Features: agent.Features{
			builtin.Ingress(nodeingress.Deps{}), builtin.ScaleToZero(nil), builtin.NetworkPolicies(), builtin.NetworkAttachments(),
			// The actors of these need a host.
			{Rules: builtin.HTTPS(nil).Rules},
			{Admission: builtin.FloatingAddresses(addresses.Host{}, nil, "").Admission},
			{Admission: builtin.ClusterImages(nil).Admission},
		},
		Shared:  actors.Shared{System: supervise.NewSystem(s.log), Node: Node, Network: network, Kernel: mailbox.Real(), Log: s.log},
		Replica: s.Journal.Hub, Journal: s.Journal, Decides: s.controlTree, Spans: tracing.New(time.Now, nil),
		Fell: func(tree string, err error) { s.t.Errorf("the %s supervision tree failed: %v", tree, err) },
	})
	s.agent.Lead(actors.ControlDeps{
		Admit:    s.agent.Admit,
		Seal:     func(_ api.Key, value []byte) []byte { return value }, // no encryption at rest
		Patience: liveness.Patience{Silence: 10 * time.Minute},          // test nodes send no heartbeats
		Guests:   s.guests,
		Signer:   func() *pki.Authority { return pki.InitialAuthority(s.signer()) },
	})
	pods, _ := s.streams.(http.RoundTripper)
	s.api, err = s.agent.API(apiserver.Config{
		Tokens:     s.Tokens,
		FrontProxy: func() ([]byte, error) { return s.signer().FrontProxyClient(time.Now()) },
		Streams:    s.streams, Pods: pods, Audit: s.Audit,
		Usage: func(context.Context, []string) (map[string]*pod.Usage, error) {
			if u := s.usage.Load(); u != nil {
				return map[string]*pod.Usage{Node: u}, nil
			}
			return nil, errors.New("no measurement has been taken yet")
		},
		Version: version.Info{Major: "1", Minor: "36", GitVersion: s.GitVersion},
	}, agentapi.Deps{
		Version: &messages.Version{Troupe: "test", Kubernetes: "v1.36.3", Node: Node},
		Runtime: s.Runtime,
		Level:   &slog.LevelVar{},
	})
	if err != nil {
		s.t.Fatal(err)
	}
	s.Store, s.API = s.api.Store, s.api.REST
	s.http, _ = s.listen("unix", s.Socket)
}

// Down stops the agent as if it were killed: connections break, and requests in flight get no response. The
// journal is kept.
func (s *Server) Down() {
	s.t.Helper()
	_ = s.http.Close()
	s.agent.Stop()
	s.agent.System.Shutdown()
}

// Actors returns the status of the control tree's actors.
func (s *Server) Actors() []supervise.Status {
	if tree := s.agent.Control(); tree != nil {
		return tree.Actors()
	}
	return nil
}

// Admit runs admission on changes, as a controller does.
func (s *Server) Admit(ctx context.Context, changes []command.Change) (admitted, refused []command.Change, reasons []command.Result) {
	return s.agent.Admit(ctx, changes)
}

// Measure sets the resource usage that the node reports.
func (s *Server) Measure(u *pod.Usage) { s.usage.Store(u) }

// Commit sends c to the registry actor.
func (s *Server) Commit(ctx context.Context, c *command.Commit) (*command.Committed, error) {
	return s.agent.Asker().Commit(ctx, c)
}

// Must creates an object, bypassing the REST API. It fails the test on error.
func (s *Server) Must(o api.Object) api.Object {
	s.t.Helper()
	prepared, err := strategy.Prepare(o)
	if err != nil {
		s.t.Fatal(err)
	}
	return s.Change(command.Change{Op: command.Create, Key: api.KeyOf(prepared), Object: prepared})
}

// Change commits c as an actor does, bypassing the REST API.
func (s *Server) Change(c command.Change) api.Object {
	s.t.Helper()
	done, err := s.commit(c)
	if err == nil {
		err = done.Results[0].Err
	}
	if err != nil {
		s.t.Fatalf("%s: %v", c.Key, err)
	}
	return done.Results[0].Object
}

// Listen serves at one more address until the test ends.
func (s *Server) Listen(network, address string) net.Addr {
	s.t.Helper()
	server, at := s.listen(network, address)
	cleanUpOnce(s.t, func() { _ = server.Close() })
	return at
}

func (s *Server) listen(network, address string) (*http.Server, net.Addr) {
	s.t.Helper()
	l, err := net.Listen(network, address)
	if err != nil {
		s.t.Fatal(err)
	}
	server := s.api.Server()
	go func() {
		if err := server.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			s.t.Errorf("serve %s: %v", address, err)
		}
	}()
	return server, l.Addr()
}

// Config returns a client configuration for the socket.
func (s *Server) Config() *rest.Config {
	socket := s.Socket // kubectl keeps its configurations for good, so they must not refer to s
	return &rest.Config{
		Host: "http://localhost",
		Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, "unix", socket)
		},
		QPS: -1, // no client-side rate limit
	}
}

// Client returns a clientset that uses contentType, or the default if that is empty.
func (s *Server) Client(contentType string) *kubernetes.Clientset {
	s.t.Helper()
	c := s.Config()
	c.ContentType = contentType
	client, err := kubernetes.NewForConfig(c)
	if err != nil {
		s.t.Fatal(err)
	}
	return client
}

// HTTP is a plain client of the socket.
func (s *Server) HTTP() *http.Client {
	s.t.Helper()
	transport := &http.Transport{DialContext: s.Config().Dial}
	s.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// commit retries until the outcome is known, which can take a while on a busy host.
func (s *Server) commit(changes ...command.Change) (*command.Committed, error) {
	ctx, cancel := context.WithTimeout(context.Background(), responseTimeout)
	defer cancel()
	commit := &command.Commit{ID: string(uuid.NewUUID()), Author: command.Author{Actor: "test"}, Changes: changes}
	done, err := s.Commit(ctx, commit)
	for errors.Is(err, journal.ErrUnknownOutcome) && ctx.Err() == nil {
		done, err = s.Commit(ctx, commit)
	}
	if err == nil {
		err = done.Err
	}
	return done, err
}

// Churn creates o and updates it n times, bypassing the REST API.
func (s *Server) Churn(o *corev1.ConfigMap, n int) {
	s.t.Helper()
	s.Must(o)
	const batchSize = 500
	for done := 0; done < n; {
		var changes []command.Change
		for range min(batchSize, n-done) {
			done++
			c := o.DeepCopy()
			c.Data["turn"] = fmt.Sprint(done)
			changes = append(changes, command.Change{Op: command.Update, Key: api.KeyOf(o), Object: c})
		}
		if _, err := s.commit(changes...); err != nil {
			s.t.Fatal(err)
		}
	}
}
