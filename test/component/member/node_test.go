//go:build integration

package member

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/between/gate"
	"github.com/troupe-sh/troupe/actors/between/link"
	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/consul"
	"github.com/troupe-sh/troupe/cluster/discovery"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/storage"
	"github.com/troupe-sh/troupe/internal/must"
)

// nodeConfig configures a testNode.
type nodeConfig struct {
	Node, Cluster string
	CertifiedAs   string // if not Node
	Roles         []string
	Consul        string
	TokenFile     string
	ConsulTLS     tlsFiles // for the connection to Consul
	TTL           time.Duration
	Known, Seeds  string // the files that cache the members and the servers' addresses
	Leader        string // the leader according to this node
	CA            authority
}

// testNode has the cluster parts of an agent: membership, the tree for node-to-node messages and, on the leader, a fake
// registry actor. In an agent, the registry commits all writes. A node's link actor forwards them to the leader's gate
// actor, which passes them to the registry.
type testNode struct {
	nodeConfig
	identity   *identity
	system     *actor.ActorSystem
	provider   *consul.Provider // nil without Consul
	discovery  *discovery.Provider
	membership *membership.Membership
	tree       *supervise.Running
	storage    storage.Asker
	written    atomic.Int64 // the commits that the registry has received
}

// run starts a node in this process. It has no datastore: the read index 42 and the sequence number 41 are arbitrary,
// and the TLS address is a placeholder.
func run(s nodeConfig, log *slog.Logger) (m *testNode, err error) {
	m = &testNode{nodeConfig: s, system: supervise.NewSystem(log)}
	name := s.CertifiedAs
	if name == "" {
		name = s.Node
	}
	if m.identity, err = s.CA.issue(name); err != nil {
		return nil, err
	}
	self := membership.Member{Node: s.Node, Machine: "machine-of-" + s.Node, Cluster: s.Cluster, Roles: s.Roles, TLS: "127.0.0.1:1", Version: "v1"}
	sources := discovery.Config{Self: self, Seeds: discovery.OpenSeeds(s.Seeds, log), Log: log}
	if s.Consul != "" {
		m.provider, err = consul.New(consul.Config{
			Address: s.Consul, TokenFile: s.TokenFile, CA: s.ConsulTLS.ca, Cert: s.ConsulTLS.cert, Key: s.ConsulTLS.key, ServerName: s.ConsulTLS.name,
			Name: "test", TTL: s.TTL, Known: s.Known, Client: m.identity.client, Log: log, Self: self,
		})
		if err != nil {
			return nil, err
		}
		sources.Directory = m.provider
	}
	m.discovery = discovery.New(sources)
	m.membership, err = membership.Start(m.system, membership.Config{
		Name: "test", Listen: "127.0.0.1:0", Provider: m.discovery, Server: m.identity.server(), Client: m.identity.client, Who: authenticate,
		Gate: actors.GatePath, Leader: func() string { return s.Leader }, Log: log,
		Lost: func(node string) {
			m.system.Root.Send(m.system.NewLocalPID(actors.LinkPath), link.Lost{Node: node})
		},
	})
	if err != nil {
		return nil, err
	}
	leads := s.Leader == s.Node
	if leads {
		if _, err := m.system.Root.SpawnNamed(actor.PropsFromFunc(m.registry), actors.RegistryPath); err != nil {
			return nil, err
		}
	}
	m.tree, err = supervise.Start(m.system, actors.Cluster(actors.ClusterDeps{
		Shared: actors.Shared{System: m.system, Node: s.Node, Kernel: mailbox.Real(), Log: log}, Gate: m.membership.Gate, Servers: m.membership.Servers,
		Leadership: func() gate.Leadership { return gate.Leadership{Leads: leads, Leader: s.Leader} },
		Authorize:  func(pki.Identity, ...command.Change) error { return nil },
		ReadIndex:  func(context.Context) (uint64, error) { return 42, nil },
		Sequence:   func() uint64 { return 41 },
		Reached:    func(context.Context, uint64) error { return nil },
	}), supervise.Options{Log: log, Fell: func(err error) { log.Error("the root supervisor failed", "error", err) }})
	m.storage = storage.Asker{System: m.system, To: func() *actor.PID { return m.system.NewLocalPID(actors.LinkPath) }}
	return m, err
}

// registry acknowledges each commit and returns its objects unchanged.
func (m *testNode) registry(ctx actor.Context) {
	c, ok := ctx.Message().(*command.Commit)
	if !ok {
		return
	}
	m.written.Add(1)
	done := &command.Committed{ID: c.ID}
	for _, change := range c.Changes {
		done.Results = append(done.Results, command.Result{Object: change.Object})
	}
	ctx.Respond(done)
}

func (m *testNode) close() error {
	m.tree.Stop()
	return m.membership.Leave()
}

// nodes returns the names of the members that m knows.
func (m *testNode) nodes() string { return names(m.membership.Members()) }

func names(members []membership.Member) string {
	var all []string
	for _, member := range members {
		all = append(all, member.Node)
	}
	return strings.Join(all, " ")
}

// fixture is the cluster of one test.
type fixture struct {
	t      testing.TB
	ca     *authority
	consul *consulServer
	ttl    time.Duration
	leader string
	log    *slog.Logger

	usesConsul func(node string) bool // nil: every node does
	nodes      *nodeObjects           // nil: there are none
}

// newFixture returns a cluster without nodes, whose leader will be node a.
func newFixture(t testing.TB, c *consulServer) *fixture {
	t.Helper()
	ca, err := newAuthority()
	if err != nil {
		t.Fatal(err)
	}
	return &fixture{t: t, ca: ca, consul: c, ttl: 5 * time.Second, leader: "a", log: slog.New(slog.NewTextHandler(output{t}, nil))}
}

// output writes to the test's log until the test ends. protoactor still logs after its shutdown.
type output struct{ t testing.TB }

func (o output) Write(p []byte) (int, error) {
	if testing.Verbose() && o.t.Context().Err() == nil {
		o.t.Log(strings.TrimRight(string(p), "\n"))
	}
	return len(p), nil
}

func (b *fixture) nodeConfig(node string, roles ...string) nodeConfig {
	s := nodeConfig{Node: node, Cluster: "cluster-1", Roles: roles, TTL: b.ttl, Leader: b.leader, CA: *b.ca, Seeds: filepath.Join(b.t.TempDir(), "seeds.json")}
	if b.usesConsul == nil || b.usesConsul(node) {
		s.Consul = b.consul.address
	}
	return s
}

func (b *fixture) run(s nodeConfig) *testNode {
	b.t.Helper()
	m, err := run(s, b.log.With("on", s.Node))
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() { _ = m.close() })
	if b.nodes != nil {
		b.nodes.add(m)
	}
	return m
}

// start starts server nodes with the given names, and waits until they have discovered each other.
func (b *fixture) start(nodes ...string) (all []*testNode) {
	b.t.Helper()
	for _, node := range nodes {
		all = append(all, b.run(b.nodeConfig(node, membership.Server)))
	}
	b.waitForMembers(strings.Join(nodes, " "), all...)
	return all
}

// waitForMembers waits until each node's member list is want.
func (b *fixture) waitForMembers(want string, all ...*testNode) {
	b.t.Helper()
	for _, m := range all {
		must.EventuallySucceed(b.t, waitTimeout, "on "+m.Node+" the members are "+want, func() error {
			if got := m.nodes(); got != want {
				return fmt.Errorf("got %q (%w)", got, errNotYet)
			}
			return nil
		})
	}
}

// process is a node in a separate process, which a test can kill or freeze.
type process struct {
	t       testing.TB
	command *exec.Cmd
	in      io.WriteCloser
	lines   chan string
}

// spawn starts a node in a separate process, and waits until it is up.
func (b *fixture) spawn(s nodeConfig) *process {
	b.t.Helper()
	text, err := json.Marshal(s)
	if err != nil {
		b.t.Fatal(err)
	}
	p := &process{t: b.t, command: exec.Command(os.Args[0]), lines: make(chan string, 1024)}
	p.command.Env = append(os.Environ(), nodeConfigEnv+"="+string(text))
	p.command.Stderr = output{b.t}
	p.command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if p.in, err = p.command.StdinPipe(); err != nil {
		b.t.Fatal(err)
	}
	out, err := p.command.StdoutPipe()
	if err != nil {
		b.t.Fatal(err)
	}
	if err := p.command.Start(); err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(p.kill)
	go func() {
		defer close(p.lines)
		for s := bufio.NewScanner(out); s.Scan(); {
			p.lines <- s.Text()
		}
	}()
	p.line()
	return p
}

// line returns the next line of the process's output.
func (p *process) line() string {
	p.t.Helper()
	select {
	case line, ok := <-p.lines:
		if !ok {
			p.t.Fatal("the node's process has exited")
		}
		return line
	case <-time.After(time.Minute):
		p.t.Fatal("the node's process printed nothing for a minute")
	}
	return ""
}

func (p *process) signal(s os.Signal) {
	p.t.Helper()
	if err := p.command.Process.Signal(s); err != nil {
		p.t.Fatal(err)
	}
}

// freeze returns once all threads have stopped. Some keep running briefly after the signal.
func (p *process) freeze() {
	p.t.Helper()
	p.signal(unix.SIGSTOP)
	if err := unix.Waitid(unix.P_PID, p.command.Process.Pid, &unix.Siginfo{}, unix.WSTOPPED, nil); err != nil {
		p.t.Fatal(err)
	}
}

func (p *process) kill() {
	_ = p.command.Process.Kill()
	_ = p.command.Wait()
}

const nodeConfigEnv = "TROUPE_TEST_MACHINE"

// TestMain runs a node instead of the tests if spawn started the process. The node stops when stdin
// closes.
func TestMain(m *testing.M) {
	text := os.Getenv(nodeConfigEnv)
	if text == "" {
		os.Exit(m.Run())
	}
	var s nodeConfig
	if err := json.Unmarshal([]byte(text), &s); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	one, err := run(s, slog.New(slog.NewTextHandler(os.Stderr, nil)))
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	fmt.Println("up")
	_, _ = io.Copy(io.Discard, os.Stdin)
	if err := one.close(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
