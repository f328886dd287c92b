// Package process implements [ingress.Proxy] with the program troupe-ingress.
//
// The agent opens the listening sockets and keeps a copy of each. Connections therefore wait in
// the kernel while a crashed proxy restarts, and an upgrade passes the same sockets to the new proxy.
package process

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress"
	"github.com/troupe-sh/troupe/netproxy/ingress/control"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

const (
	callTimeout = 30 * time.Second // long enough for an overloaded node
	maxLogBytes = 1 << 20
)

// Config is what a Proxy needs.
type Config struct {
	Log *slog.Logger
	// Program returns the path of troupe-ingress, or an error if it is missing.
	Program func() (string, error)
	RunDir  string // gets the directory "proxy" with the control sockets
	DataDir string // gets ingress.log and the directory "ingress" with the access log
	// Address is where the proxy listens. The zero value stands for all addresses.
	Address netip.Addr
	// Reclaim is how long a port that a host process has used must stay free before the proxy
	// takes it, so that the process can restart.
	Reclaim time.Duration
}

// Proxy manages this node's proxy process. It does nothing until it is used.
type Proxy struct {
	config  Config
	current atomic.Pointer[session] // nil while no proxy has the table
	onExit  atomic.Pointer[func()]
	retired retiredSet // replaced or stopped proxies that still serve their open connections

	mu    sync.Mutex // serializes Apply and Stop
	ports ports
}

// New returns a Proxy.
func New(c Config) *Proxy {
	return &Proxy{config: c, ports: ports{address: c.Address, reclaimDelay: c.Reclaim, open: map[uint16]*net.TCPListener{}, usedAt: map[uint16]time.Time{}}}
}

// Watch implements [ingress.Proxy].
func (p *Proxy) Watch(lost func()) (stop func()) {
	p.onExit.Store(&lost)
	return func() { p.onExit.CompareAndSwap(&lost, nil) }
}

// Apply implements [ingress.Proxy]. It opens the ports of u's listeners, closes all others, and sends u to the
// current proxy. Retired proxies get only the endpoints, so that their remaining clients follow a rollout.
func (p *Proxy) Apply(ctx context.Context, u *table.Update) (ingress.Applied, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	s := p.current.Load()
	if s == nil {
		applied, err := p.connect(ctx, u)
		if err != nil && !errors.Is(err, ingress.ErrNeedsTable) {
			p.ports.closeAll() // clients must be refused instead of waiting for a proxy that does not come
		}
		return applied, err
	}
	applied, err := p.ports.adjust(u.Listeners)
	switch {
	case err != nil:
		return applied, err
	case len(applied.Listening) == 0: // without a port, the proxy is not needed
		p.current.Store(nil)
		return applied, p.retired.add(ctx, []*session{s})
	}
	err = p.update(ctx, s, u)
	p.retired.updateBackends(ctx, u)
	return applied, err
}

// connect adopts the running proxy of the same build or starts one, and retires all others. That proxy needs the
// whole route table (u.Reset), so an incremental update fails with ErrNeedsTable.
func (p *Proxy) connect(ctx context.Context, u *table.Update) (applied ingress.Applied, err error) {
	program, build, err := p.program()
	if err != nil {
		return applied, err
	}
	running, err := p.discover(ctx)
	defer func() {
		for _, s := range running {
			p.retired.closeUnlessKept(s)
		}
	}()
	if err != nil {
		return applied, err
	}
	if applied, err = p.ports.adjust(u.Listeners); err != nil {
		return applied, err
	}
	if len(applied.Listening) == 0 {
		return applied, p.retired.add(ctx, running)
	}
	if !u.Reset {
		return applied, ingress.ErrNeedsTable
	}
	var s *session
	if i := slices.IndexFunc(running, func(s *session) bool { return s.build == build }); i >= 0 {
		s = running[i]
		running = slices.Delete(running, i, i+1)
	} else if s, err = p.start(ctx, program, build); err != nil {
		return applied, err
	}
	if err := p.update(ctx, s, u); err != nil {
		s.close()
		return applied, fmt.Errorf("%w; see %s", err, p.logPath())
	}
	p.current.Store(s)
	go p.reportExit(s)
	err = p.retired.add(ctx, running)
	p.retired.updateBackends(ctx, u)
	return applied, err
}

// program returns the path of the program and a value that changes when its file is replaced.
func (p *Proxy) program() (path, build string, err error) {
	if path, err = p.config.Program(); err != nil {
		return "", "", err
	}
	info, err := os.Stat(path)
	if err != nil {
		return "", "", err
	}
	return path, fmt.Sprintf("%x-%x-%x", info.Sys().(*syscall.Stat_t).Ino, info.Size(), info.ModTime().UnixNano()), nil
}

// update sends u with the listeners that are open.
func (p *Proxy) update(ctx context.Context, s *session, u *table.Update) error {
	open := *u
	open.Listeners = slices.DeleteFunc(slices.Clone(u.Listeners), func(l table.Listener) bool { return p.ports.open[l.Port] == nil })
	sockets := map[uint16]syscall.Conn{}
	for port, socket := range p.ports.open {
		if s.sockets[port] != socket {
			sockets[port] = socket
		}
	}
	s.sockets = nil // after an error they are all sent again
	if _, err := s.call(ctx, control.Message{Op: control.OpUpdate, Update: &open}, sockets); err != nil {
		return fmt.Errorf("update the ingress proxy: %w", err)
	}
	s.sockets = p.ports.snapshot()
	return nil
}

// reportExit waits for a proxy to exit, and calls the Watch callback unless the proxy was retired or stopped.
func (p *Proxy) reportExit(s *session) {
	<-s.done
	lost := p.onExit.Load()
	wasCurrent := p.current.CompareAndSwap(s, nil)
	if wasCurrent && lost != nil {
		(*lost)()
	}
}

func (p *Proxy) socketDir() string { return filepath.Join(p.config.RunDir, "proxy") }

func (p *Proxy) logPath() string { return filepath.Join(p.config.DataDir, "ingress.log") }

// discover connects to the running proxies and takes copies of their sockets. There are several
// during an upgrade, and while a retired proxy has clients.
func (p *Proxy) discover(ctx context.Context) (running []*session, err error) {
	entries, err := os.ReadDir(p.socketDir())
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		path := filepath.Join(p.socketDir(), e.Name())
		if p.retired.has(path) {
			continue
		}
		s, sockets, err := dial(ctx, path)
		removed := errors.Is(err, os.ErrNotExist) // a retired proxy has exited since the listing
		if removed || errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, errExited) {
			os.Remove(path)
			continue
		}
		if err != nil {
			return running, fmt.Errorf("the ingress proxy is not responding: %w", err)
		}
		p.ports.adopt(sockets)
		running = append(running, s)
	}
	return running, nil
}

func (p *Proxy) start(ctx context.Context, program, build string) (*session, error) {
	if err := os.MkdirAll(p.socketDir(), 0o700); err != nil {
		return nil, err
	}
	path := filepath.Join(p.socketDir(), fmt.Sprintf("%05x", rand.N(1<<20))) // a short name, because the length of a socket's path is limited
	if err := p.spawn(program, build, path); err != nil {
		os.Remove(path)
		return nil, fmt.Errorf("start the ingress proxy: %w", err)
	}
	s, _, err := dial(ctx, path)
	if err != nil {
		return nil, fmt.Errorf("start the ingress proxy: %w; see %s", err, p.logPath())
	}
	p.config.Log.Info("started the ingress proxy", slog.String("program", program))
	return s, nil
}

// spawn starts the program with a new control socket at path.
func (p *Proxy) spawn(program, build, path string) error {
	socket, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return err
	}
	socket.SetUnlinkOnClose(false)
	defer socket.Close()
	file, err := socket.File()
	if err != nil {
		return err
	}
	defer file.Close()

	cmd := exec.Command(program, "--run-dir", p.config.RunDir, "--log-dir", filepath.Join(p.config.DataDir, "ingress"),
		fmt.Sprint("--table-version=", table.Version), "--build", build)
	cmd.Dir = "/"
	cmd.ExtraFiles = []*os.File{file}                    // the control socket
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // the proxy outlives the agent
	// The agent's environment can hold tokens; the proxy gets only the settings of the Go runtime.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return !slices.Contains([]string{"GOGC", "GOMAXPROCS", "GOMEMLIMIT", "GODEBUG"}, name)
	})
	flags := os.O_WRONLY | os.O_APPEND | os.O_CREATE
	if info, err := os.Stat(p.logPath()); err == nil && info.Size() > maxLogBytes {
		flags |= os.O_TRUNC
	}
	if log, err := os.OpenFile(p.logPath(), flags, 0o640); err == nil { // a full disk must not keep the proxy from serving
		defer log.Close()
		cmd.Stderr = log
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() { _ = cmd.Wait() }() // its exit is noticed on the control connection
	return nil
}

// Stop implements [ingress.Proxy].
func (p *Proxy) Stop(ctx context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if s := p.current.Swap(nil); s != nil {
		s.close() // discover connects to it again, so it is retired with the others
	}
	running, err := p.discover(ctx)
	p.ports.closeAll()
	return errors.Join(err, p.retired.add(ctx, running))
}

// Drain implements [ingress.Proxy].
func (p *Proxy) Drain(ctx context.Context, addr netip.Addr) error {
	if s := p.current.Load(); s != nil {
		if _, err := s.call(ctx, control.Message{Op: control.OpDrain, Address: addr}, nil); err != nil {
			return err
		}
	}
	return p.retired.drain(ctx, addr)
}

// Stats returns the proxy's counters, or nil if no proxy runs.
func (p *Proxy) Stats(ctx context.Context) (*table.Stats, error) {
	s := p.current.Load()
	if s == nil {
		return nil, nil
	}
	response, err := s.call(ctx, control.Message{Op: control.OpStats}, nil)
	return response.Stats, err
}
