//go:build integration

package member

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/cluster/consul"
	"github.com/troupe-sh/troupe/cluster/membership"
)

// steady notes every membership that a machine is told of, until end.
type steady struct {
	mu   sync.Mutex
	seen []string
	end  func()
}

func watch(m *machine) *steady {
	s := &steady{}
	s.end = m.membership.Watch(func(members []membership.Member) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.seen = append(s.seen, names(members))
	})
	return s
}

// only fails the test if anything but want was seen.
func (s *steady) only(t *testing.T, want string) {
	t.Helper()
	s.end()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, got := range s.seen {
		if got != want {
			t.Errorf("was told of %q", got)
		}
	}
	if len(s.seen) == 0 {
		t.Error("was told of nothing")
	}
}

// registered waits until Consul itself has exactly those.
func (b *bench) registered(want string) {
	b.t.Helper()
	eventually(b.t, "registered with Consul: "+want, func() error {
		nodes, _, err := b.consul.registered()
		if got := strings.Join(nodes, " "); err == nil && got != want {
			err = fmt.Errorf("registered are %q", got)
		}
		return err
	})
}

func TestMachinesFindEachOther(t *testing.T) { withEachProvider(t, testMachinesFindEachOther) }

func testMachinesFindEachOther(t *testing.T, b *bench) {
	all := b.start("a", "b", "c")
	worker := b.run(b.setup("d"))
	b.agree("a b c d", append(all, worker)...)
	if got := strings.Join(worker.membership.Servers(), " "); got != "a b c" {
		t.Errorf("servers: %s", got)
	}
	if b.usesConsul("d") && b.nodes != nil { // the Node objects may be quicker than Consul
		eventually(t, "Consul lists b", func() error { return yet(names(worker.provider.Members()) == "b d") })
	}
	for _, m := range worker.membership.Members() {
		want := membership.Member{
			Node: m.Node, Machine: "machine-of-" + m.Node, Cluster: "cluster-1", Roles: []string{membership.Server},
			Address: m.Address, TLS: "127.0.0.1:1", Version: "v1",
		}
		if m.Node == "d" {
			want.Roles = nil
		}
		if m.Node != "d" && !(b.usesConsul("d") && b.usesConsul(m.Node)) { // it comes from its Node
			at := netip.MustParseAddrPort(m.Address)
			want.TLS, want.Version = netip.AddrPortFrom(at.Addr(), at.Port()-1).String(), ""
		}
		if !m.Equal(want) || !strings.HasPrefix(m.Address, "127.0.0.1:") {
			t.Errorf("%+v", m)
		}
	}
	// Identities are where they are, and those of the control tree where its leader is.
	for _, id := range [][3]string{{"b", membership.Machine, "b"}, {"registry", membership.Control, "a"}, {"nodes", membership.Control, "a"}} {
		pid := worker.membership.Find(id[0], id[1])
		if want := worker.membership.Gate(id[2]); pid == nil || !pid.Equal(want) {
			t.Errorf("%v is %v, want %v", id, pid, want)
		}
	}
	if pid := worker.membership.Gate("nobody"); pid != nil {
		t.Error(pid)
	}
	withConsul := func(nodes ...string) string {
		return strings.Join(slices.DeleteFunc(nodes, func(node string) bool { return !b.usesConsul(node) }), " ")
	}
	b.registered(withConsul("a", "b", "c", "d"))
	if err := worker.close(); err != nil {
		t.Error(err)
	}
	b.nodes.remove(worker)
	b.agree("a b c", all...)
	b.registered(withConsul("a", "b", "c"))
}

// longTTL keeps registrations from expiring and requests to Consul from timing out.
const longTTL = 10 * time.Minute

func TestANodeDeregistersWhenItStops(t *testing.T) {
	t.Parallel()
	b := newBench(t, startConsul(t, ""))
	b.ttl = longTTL
	a := b.run(b.setup("a"))
	b.registered("a")
	if err := a.close(); err != nil {
		t.Error(err)
	}
	b.registered("")
}

func TestANodeStopsCleanlyBeforeItIsRegistered(t *testing.T) {
	t.Parallel()
	b := newBench(t, startConsul(t, ""))
	proxy := b.consul.reverseProxy()
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/agent/service/register" {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(front.Close)
	s := b.setup("a")
	s.Consul, s.TTL = front.URL, longTTL
	if err := b.run(s).close(); err != nil {
		t.Error(err)
	}
}

func TestAKilledMachineIsGone(t *testing.T) {
	t.Parallel()
	b := newBench(t, startConsul(t, ""))
	all := b.start("a", "b", "c")
	victim := b.spawn(b.setup("v"))
	b.agree("a b c v", all...)
	victim.kill()
	b.agree("a b c", all...)
}

// A machine that was lost and comes back, in the same life, is a member again.
func TestAFrozenMachineComesBack(t *testing.T) {
	t.Parallel()
	b := newBench(t, startConsul(t, ""))
	all := b.start("a", "b", "c")
	frozen := b.spawn(b.setup("v"))
	for range 2 {
		b.agree("a b c v", all...)
		frozen.freeze()
		b.agree("a b c", all...)
		frozen.signal(syscall.SIGCONT)
	}
	b.agree("a b c v", all...)
}

// What happens to Consul changes nothing meanwhile, and membership afterwards is
// right: whoever comes and goes then is noticed.
func TestConsulFails(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(c *consulServer, while func()){
		"stopped": func(c *consulServer, while func()) { c.Stop(); while(); c.Start() },
		"wiped":   func(c *consulServer, while func()) { c.Stop(); while(); c.Wipe(); c.Start() },
		"stalled": func(c *consulServer, while func()) {
			c.Signal(syscall.SIGSTOP)
			while()
			c.Signal(syscall.SIGCONT)
		},
		"stopped for a moment": func(c *consulServer, _ func()) { c.Stop(); c.Start() },
		"wiped in a moment":    func(c *consulServer, _ func()) { c.Stop(); c.Wipe(); c.Start() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t, startConsul(t, ""))
			b.ttl = 6 * time.Second // all have to register again within it, beside four other servers
			all := b.start("a", "b", "c", "d")
			var told []*steady
			for _, m := range all {
				told = append(told, watch(m))
			}
			fail(b.consul, func() {
				for _, m := range all { // all of them have noticed, and a while more
					eventually(t, "Consul is away", func() error { return yet(m.provider.Err() != nil) })
				}
				time.Sleep(2 * b.ttl)
				write(t, all[1], "while Consul is away")
			})
			for _, m := range all {
				eventually(t, "Consul is back", m.provider.Err)
			}
			b.registered("a b c d")
			time.Sleep(2 * b.ttl) // what was kept is given up by now
			for _, s := range told {
				s.only(t, "a b c d")
			}
			late := b.run(b.setup("e"))
			b.agree("a b c d e", append(all, late)...)
			if err := all[3].close(); err != nil {
				t.Error(err)
			}
			b.agree("a b c e", append(all[:3:3], late)...)
		})
	}
}

func TestConsulIsAbsentAtStart(t *testing.T) {
	t.Parallel()
	c := newConsul(t, "")
	b := newBench(t, c)
	known := filepath.Join(t.TempDir(), "known.json")
	c.Start()
	all := b.start("a", "b")
	s := b.setup("c")
	s.Known = known
	first := b.run(s)
	b.agree("a b c", append(all, first)...)
	if err := first.close(); err != nil {
		t.Fatal(err)
	}
	b.agree("a b", all...)
	c.Stop()

	// It begins with those that it knew, and speaks with them.
	again := b.run(s)
	if got := again.nodes(); got != "a b c" {
		t.Errorf("begins with %q", got)
	}
	write(t, again, "without Consul")
	if again.provider.Err() == nil {
		eventually(t, "Consul's absence is told", func() error { return yet(again.provider.Err() != nil) })
	}
	if err := all[1].close(); err == nil {
		t.Error("a registration was taken back without Consul")
	}
	c.Wipe()
	c.Start()
	b.agree("a c", all[0], again)
}

// What Consul's absence costs is printed, and not judged: machines differ.
func TestWhatConsulsAbsenceCosts(t *testing.T) {
	t.Parallel()
	c := newConsul(t, "")
	b := newBench(t, c)
	b.ttl = consul.DefaultTTL
	p := b.spawn(b.setup("a"))
	time.Sleep(time.Second) // what a start costs
	before, begin := cpu(t, p.command.Process.Pid), time.Now()
	time.Sleep(5 * time.Second)
	used, took := cpu(t, p.command.Process.Pid)-before, time.Since(begin)
	t.Logf("without Consul an agent's membership takes %.2f %% of a core", 100*used.Seconds()/took.Seconds())
}

// cpu is what a process has used.
func cpu(t *testing.T, pid int) time.Duration {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		t.Fatal(err)
	}
	fields := strings.Fields(string(text[strings.LastIndex(string(text), ")")+1:]))
	var ticks int64 // of 10 ms: proc(5)
	for _, field := range fields[11:13] {
		n, err := strconv.ParseInt(field, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		ticks += n
	}
	return time.Duration(ticks) * 10 * time.Millisecond
}

func TestTwoClustersOfOneName(t *testing.T) {
	t.Parallel()
	b := newBench(t, startConsul(t, ""))
	ours := b.start("a", "b")
	s := b.setup("x")
	s.Cluster = "cluster-2"
	theirs := b.run(s)
	b.registered("a b x")
	late := b.run(b.setup("c"))
	b.agree("a b c", append(ours, late)...)
	b.agree("x", theirs)
	members, err := consul.Find(context.Background(), consul.Config{Address: b.consul.address, Name: "test", Self: membership.Member{Machine: "new"}})
	if err != nil {
		t.Fatal(err)
	}
	clusters := map[string]int{}
	for _, m := range members {
		clusters[m.Cluster]++
	}
	if clusters["cluster-1"] != 3 || clusters["cluster-2"] != 1 {
		t.Errorf("%v", clusters)
	}
}

// Not parallel: it reads the goroutines of the whole process.
func TestNothingRunsOnAfterItsEnd(t *testing.T) {
	b := newBench(t, startConsul(t, ""))
	m := b.run(b.setup("a"))
	b.registered("a")
	if err := m.close(); err != nil {
		t.Error(err)
	}
	b.registered("")
	if err := m.close(); err != nil { // twice does nothing
		t.Error(err)
	}
	eventually(t, "the goroutines of the provider end", func() error {
		stacks := make([]byte, 1<<20)
		stacks = stacks[:runtime.Stack(stacks, true)]
		if i := strings.Index(string(stacks), "cluster/consul.(*Provider)"); i >= 0 {
			return errors.New(string(stacks[i:min(len(stacks), i+200)]))
		}
		return nil
	})
}

func TestAnAddressInUse(t *testing.T) {
	t.Parallel()
	b := newBench(t, newConsul(t, ""))
	m := b.run(b.setup("a"))
	_, err := membership.Start(m.system, membership.Config{
		Name: "test", Listen: m.membership.Members()[0].Address, Provider: m.provider, Server: m.identity.server(),
		Client: m.identity.client, Who: who, Gate: "x", Leader: func() string { return "" }, Log: b.log,
	})
	if err == nil || !strings.Contains(err.Error(), "free that port") {
		t.Error(err)
	}
}
