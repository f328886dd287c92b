package process_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/netproxy/ingress"
	"github.com/troupe-sh/troupe/netproxy/ingress/process"
	"github.com/troupe-sh/troupe/netproxy/ingress/server"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// TestMain also serves as troupe-ingress. It records its process ID in the run directory. The agent passes the control
// socket as file descriptor 3.
func TestMain(m *testing.M) {
	if !slices.Contains(os.Args, "--run-dir") {
		os.Exit(m.Run())
	}
	runDir, build := flag.String("run-dir", "", ""), flag.String("build", "", "")
	flag.String("log-dir", "", "")
	flag.Int("table-version", 0, "")
	flag.Parse()
	file := os.NewFile(3, "control")
	socket, err := net.FileListener(file)
	if err = errors.Join(err, file.Close(), os.WriteFile(filepath.Join(*runDir, "pid"), fmt.Append(nil, os.Getpid()), 0o600)); err != nil {
		panic(err)
	}
	time.AfterFunc(5*time.Minute, func() { os.Exit(1) }) // if the test was killed
	server.New(server.Config{Log: slog.Default(), AccessLog: io.Discard, Limits: server.DefaultLimits}).Control(socket.(*net.UnixListener), *build)
}

// node has the files and the port of an ingress proxy, which is a separate process so that it outlives the agent.
type node struct {
	t       *testing.T
	dir     string
	program string
	port    uint16
	client  *http.Client
}

func newNode(t *testing.T) *node {
	dir, err := os.MkdirTemp("", "ingress") // short enough for a socket
	if err != nil {
		t.Fatal(err)
	}
	n := &node{t: t, dir: dir, program: filepath.Join(dir, "troupe-ingress"), client: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 8}, Timeout: time.Minute}}
	t.Cleanup(func() {
		n.client.CloseIdleConnections()
		if err := errors.Join(n.newAgent(0).Stop(context.Background()), os.RemoveAll(dir)); err != nil {
			t.Error(err)
		}
	})
	n.install()
	free := listen(t, 0)
	n.port = uint16(free.Addr().(*net.TCPAddr).Port)
	free.Close()
	return n
}

func listen(t *testing.T, port uint16) net.Listener {
	l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// install replaces the program's file, as an upgrade does.
func (n *node) install() {
	self, err := os.Executable()
	script := fmt.Appendf(nil, "#!/bin/sh\nexec %q \"$@\"\n", self)
	if err = errors.Join(err, os.WriteFile(n.program+".new", script, 0o755), os.Rename(n.program+".new", n.program)); err != nil {
		n.t.Fatal(err)
	}
}

// newAgent returns the handle that a newly started agent has on the proxy. reclaim is how long a host process's port must
// stay free before the proxy takes it.
func (n *node) newAgent(reclaim time.Duration) *process.Proxy {
	return process.New(process.Config{
		Log: slog.New(slog.DiscardHandler), RunDir: n.dir, DataDir: n.dir, Reclaim: reclaim,
		Address: netip.MustParseAddr("127.0.0.1"), Program: func() (string, error) { return n.program, nil },
	})
}

// table returns a routing table that responds to every request with status, which shows which table is in use.
func (n *node) table(status int) *table.Update {
	rule := table.Rule{Route: table.Route{Kind: "Ingress", Namespace: "default", Name: "shop"}, Status: status}
	return &table.Update{Reset: true, Listeners: []table.Listener{{Port: n.port, Scopes: []string{""}}}, Hosts: []table.Host{{Rules: []table.Rule{rule}}}}
}

func (n *node) apply(p *process.Proxy, status int) {
	n.t.Helper()
	if applied, err := p.Apply(n.t.Context(), n.table(status)); err != nil || !slices.Equal(applied.Listening, []uint16{n.port}) {
		n.t.Fatalf("Apply returned %+v, %v", applied, err)
	}
}

// post returns the status of a request that the client does not repeat.
func (n *node) post() (int, error) {
	response, err := n.client.Post(fmt.Sprintf("http://127.0.0.1:%d/", n.port), "text/plain", nil)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, response.Body)
	return response.StatusCode, err
}

func (n *node) pid() int {
	text, _ := os.ReadFile(filepath.Join(n.dir, "pid"))
	pid, err := strconv.Atoi(string(text))
	if err != nil {
		n.t.Fatal(err)
	}
	return pid
}

// A restarted agent adopts the running proxy, but must send it a whole table. After an upgrade, it starts a new proxy.
func TestNoRequestFailsThroughARestartAndAnUpgrade(t *testing.T) {
	n := newNode(t)
	n.apply(n.newAgent(0), http.StatusOK)
	first := n.pid()

	var done atomic.Bool
	var last atomic.Int64
	var clients sync.WaitGroup
	defer clients.Wait()
	defer done.Store(true)
	for range 3 {
		clients.Go(func() {
			for ; !done.Load(); time.Sleep(time.Millisecond) {
				status, err := n.post()
				if last.Store(int64(status)); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	restarted := n.newAgent(0)
	if _, err := restarted.Apply(t.Context(), &table.Update{Listeners: n.table(0).Listeners}); !errors.Is(err, ingress.ErrNeedsTable) {
		t.Errorf("a partial update by a new agent: %v; want ErrNeedsTable", err)
	}
	n.apply(restarted, http.StatusCreated)
	must.Eventually(t, time.Minute, "the adopted proxy has the new table", func() bool { return last.Load() == http.StatusCreated })
	if n.pid() != first {
		t.Error("a restart of the agent replaced the proxy")
	}

	n.install()
	n.apply(n.newAgent(0), http.StatusAccepted)
	must.Eventually(t, time.Minute, "the new proxy serves", func() bool { return last.Load() == http.StatusAccepted })
	must.Eventually(t, time.Minute, "the old proxy has exited", func() bool { return syscall.Kill(first, 0) != nil })
}

// The socket of a retired proxy is removed when it exits, which can happen just after the directory was listed.
// A dangling link stands for such a socket: it is listed, but a connection finds no file.
func TestAProxyThatHasJustExitedFailsNoUpdate(t *testing.T) {
	n := newNode(t)
	sockets := filepath.Join(n.dir, "proxy")
	must.Succeed(t, os.Mkdir(sockets, 0o700), os.Symlink("removed", filepath.Join(sockets, "exited")))
	n.apply(n.newAgent(0), http.StatusOK)
}

// The agent also holds the listening socket, so a connection waits in its backlog instead of being refused.
func TestClientsWaitWhileACrashedProxyRestarts(t *testing.T) {
	n := newNode(t)
	p, lost := n.newAgent(0), make(chan bool, 1)
	defer p.Watch(func() { lost <- true })()
	n.apply(p, http.StatusOK)
	if err := syscall.Kill(n.pid(), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	<-lost
	waiting, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", n.port))
	if err != nil {
		t.Fatal(err)
	}
	defer waiting.Close()
	fmt.Fprint(waiting, "GET / HTTP/1.0\r\n\r\n")
	n.apply(p, http.StatusBadGateway)
	if response, err := io.ReadAll(waiting); !strings.Contains(string(response), "502") {
		t.Errorf("the waiting client got response %q, error %v", response, err)
	}

	if err := testutil.CollectAndCompare(p, strings.NewReader(`# HELP troupe_ingress_requests_total Requests to an ingress route, by the class of the response's status.
# TYPE troupe_ingress_requests_total counter
troupe_ingress_requests_total{code="5xx",host="",kind="Ingress",name="shop",namespace="default",path=""} 1
`), "troupe_ingress_requests_total"); err != nil {
		t.Error(err)
	}

	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	_, _ = p.Stats(canceled) // it may or may not have its response in time
	if stats, err := p.Stats(t.Context()); stats == nil || err != nil {
		t.Errorf("after a canceled call: %v, %v; want statistics", stats, err)
	}

	if err := p.Stop(t.Context()); err != nil {
		t.Error(err)
	}
	listen(t, n.port).Close()
}

func TestAHostProcessKeepsItsPortWhileItRestarts(t *testing.T) {
	n := newNode(t)
	p, host := n.newAgent(time.Hour), listen(t, n.port)
	for _, when := range []string{"running", "restarting"} {
		if applied, err := p.Apply(t.Context(), n.table(http.StatusOK)); err != nil || !slices.Equal(applied.InUse, []uint16{n.port}) {
			t.Errorf("host process %s: %+v, %v; want the port reported as in use", when, applied, err)
		}
		host.Close()
	}
	if _, err := os.Stat(filepath.Join(n.dir, "pid")); err == nil {
		t.Error("a proxy was started without a port")
	}
}

// If the program exits, the error refers to its log file. listen fails the test if the port is still in use.
func TestABrokenProgramIsReportedAndHoldsNoPort(t *testing.T) {
	n := newNode(t)
	p := n.newAgent(0)
	for want, damage := range map[string]func() error{
		"no such file": func() error { return os.Remove(n.program) },
		"ingress.log":  func() error { return os.WriteFile(n.program, []byte("#!/bin/sh\nexit 1\n"), 0o755) },
	} {
		if err := damage(); err != nil {
			t.Fatal(err)
		}
		if _, err := p.Apply(t.Context(), n.table(http.StatusOK)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
		listen(t, n.port).Close()
	}
}
