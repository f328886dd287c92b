// Package daemon implements the keeper, which copies container output from FIFOs to log
// files. Package keeper describes its lifecycle and protocol.
//
// The keeper can be killed at any time without losing or duplicating output; journal.go
// explains how. Unread output stays in the FIFOs, because the shims and the agent hold
// them open.
package daemon

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/runtime/keeper"
	"golang.org/x/sys/unix"
)

// drainTimeout limits the wait for EOF on a container's output. The shim closes the FIFO when the last process
// that holds the output has exited.
const drainTimeout = 5 * time.Second

// requestMax is the largest request in bytes. It fits the kernel's 2 MiB of environment with worst-case JSON
// escaping.
const requestMax = 16 << 20

// lockTimeout is how long a keeper waits for its predecessor to go.
const lockTimeout = 5 * time.Second

// Config of a keeper.
type Config struct {
	RunDir string
	Log    *slog.Logger
	Ready  func() // called once the socket is listening
}

type server struct {
	dir     string // state files
	log     *slog.Logger
	buffers bufferPool
	guard   *guard
	sockets *sockets
	lease   *lease
	stop    context.CancelFunc

	mu         sync.Mutex
	containers map[string]*container
}

// Run runs the keeper until ctx is done or a client sends OpStop. The next keeper resumes from the state in
// RunDir.
func Run(ctx context.Context, c Config) error {
	dir := filepath.Join(c.RunDir, "keeper")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	lock, err := lockDir(dir)
	if err != nil {
		return err
	}
	defer lock.Close()

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	held := &sockets{}
	s := &server{
		dir: dir, log: c.Log, buffers: newBufferPool(2 * runtime.GOMAXPROCS(0)), guard: newGuard(c.Log, held.drop), sockets: held, stop: stop,
		containers: map[string]*container{},
	}
	if s.lease, err = openLease(filepath.Join(dir, leaseFile), c.Log); err != nil {
		return err
	}
	if err := s.resume(); err != nil {
		return err
	}
	defer s.halt()
	go s.lease.enforce(ctx)

	socket := keeper.Socket(c.RunDir)
	if len(socket) > 107 {
		return fmt.Errorf("socket path %s has %d bytes, and the kernel's limit is 107: choose a shorter run directory", socket, len(socket))
	}
	if err := os.Remove(socket); err != nil && !os.IsNotExist(err) {
		return err
	}
	old := unix.Umask(0o177)
	l, err := net.Listen("unix", socket)
	unix.Umask(old)
	if err != nil {
		return err
	}
	defer l.Close() // removes the socket file before the lock is released
	context.AfterFunc(ctx, func() { l.Close() })
	c.Log.Info("keeper started", "version", keeper.Version, "containers", len(s.containers))
	c.Ready()
	for {
		conn, err := l.Accept()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		go s.serve(ctx, newReceiver(conn.(*net.UnixConn)))
	}
}

// lockDir ensures that only one keeper reads the FIFOs.
func lockDir(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	locked := make(chan error, 1)
	go func() {
		var err error = unix.EINTR
		for err == unix.EINTR {
			err = unix.Flock(int(f.Fd()), unix.LOCK_EX)
		}
		locked <- err
	}()
	select {
	case err = <-locked:
	case <-time.After(lockTimeout):
		err = errors.New("another keeper is running there")
	}
	if err != nil {
		return nil, fmt.Errorf("lock %s: %w", dir, err)
	}
	return f, nil
}

// resume resumes collecting the containers of an earlier keeper.
func (s *server) resume() error {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return err
	}
	has := func(name string) bool {
		return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == name })
	}
	for _, e := range entries {
		name := e.Name()
		if id, ok := strings.CutSuffix(name, ".json"); ok {
			if err := s.resumeOne(id); err != nil {
				s.log.Error("cannot resume collecting the output of a container", "container", id, "error", err)
			}
			continue
		}
		id := strings.TrimSuffix(name, filepath.Ext(name))
		if name != "lock" && name != leaseFile && !has(id+".json") { // left by an interrupted forget
			if err := os.Remove(filepath.Join(s.dir, name)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *server) resumeOne(id string) error {
	var want keeper.Log
	b, err := os.ReadFile(filepath.Join(s.dir, id+".json"))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, &want); err != nil {
		return fmt.Errorf("read %s.json: %w", id, err)
	}
	if want.ContainerID != id {
		return fmt.Errorf("%s.json belongs to container %q", id, want.ContainerID)
	}
	state := filepath.Join(s.dir, id)
	if _, err := os.Stat(want.Stdout); os.IsNotExist(err) {
		return errors.Join(fmt.Errorf("its FIFO %s was removed", want.Stdout), removeState(state))
	}
	c, err := follow(want, state, s.buffers, s.log)
	if err != nil {
		return err
	}
	s.containers[id] = c
	s.lease.hold(want)
	return nil
}

func (s *server) halt() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.containers {
		c.halt()
	}
}

// serve answers the requests of one connection, one after the other.
func (s *server) serve(ctx context.Context, conn *receiver) {
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	defer conn.Close()
	detach := func() {}
	defer func() { detach() }()
	in := bufio.NewScanner(conn)
	in.Buffer(nil, requestMax)
	for in.Scan() {
		var q keeper.Request
		a := keeper.Response{Version: keeper.Version}
		var toSend []int
		received := conn.takeFDs()
		err := json.Unmarshal(in.Bytes(), &q)
		switch {
		case err != nil:
		case q.Op == keeper.OpAttach:
			detach()
			detach, err = s.attach(q.ContainerID)
		case q.Op == keeper.OpHold:
			err, received = s.sockets.hold(q.Sockets, received), nil
			if err == nil {
				s.guard.log.Info("holding the agent's listening sockets", "names", q.Sockets)
			}
		case q.Op == keeper.OpTake:
			a.Sockets, toSend = s.sockets.take()
		default:
			a.Logs, err = s.handle(ctx, q)
		}
		if err != nil {
			a.Error = err.Error()
		}
		b, err := json.Marshal(a)
		if err != nil {
			panic(err) // plain strings and numbers
		}
		var rights []byte
		if len(toSend) > 0 {
			rights = unix.UnixRights(toSend...)
		}
		b = append(b, '\n')
		written, _, err := conn.WriteMsgUnix(b, rights, nil)
		if err == nil && written < len(b) { // sendmsg stops when the socket's buffer is full
			_, err = conn.Write(b[written:])
		}
		keeper.CloseAll(append(toSend, received...))
		if err != nil {
			return
		}
		if q.Op == keeper.OpStop {
			s.stop()
			return
		}
	}
}

func (s *server) handle(ctx context.Context, q keeper.Request) ([]keeper.Log, error) {
	switch q.Op {
	case keeper.OpPing, keeper.OpStop:
		return nil, nil
	case keeper.OpFollow:
		if q.Log == nil {
			return nil, errors.New("follow: no log given")
		}
		return nil, s.follow(*q.Log)
	case keeper.OpDrain, keeper.OpForget:
		s.mu.Lock()
		c := s.containers[q.ContainerID]
		s.mu.Unlock()
		if c == nil {
			return nil, nil
		}
		ctx, cancel := context.WithTimeout(ctx, drainTimeout)
		defer cancel()
		c.drain(ctx)
		if q.Op == keeper.OpDrain {
			return nil, nil
		}
		return nil, s.forget(c)
	case keeper.OpGuard:
		if q.Agent == nil {
			return nil, errors.New("guard: no agent given")
		}
		return nil, s.guard.watch(ctx, *q.Agent)
	case keeper.OpReturn:
		s.guard.expectExit()
		return nil, nil
	case keeper.OpLease:
		return nil, s.lease.extend(q.Until)
	case keeper.OpMay:
		return nil, s.lease.checkStart(q.ContainerID)
	case keeper.OpList:
		s.mu.Lock()
		defer s.mu.Unlock()
		var logs []keeper.Log
		for _, id := range slices.Sorted(maps.Keys(s.containers)) {
			logs = append(logs, s.containers[id].want)
		}
		return logs, nil
	}
	return nil, fmt.Errorf("operation %q is not known to this keeper", q.Op)
}

func (s *server) attach(id string) (detach func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.containers[id]; c != nil {
		return c.attach(), nil
	}
	return func() {}, fmt.Errorf("the output of container %s is not being collected", id)
}

func (s *server) follow(want keeper.Log) error {
	if err := want.Check(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.containers[want.ContainerID]; c != nil {
		if c.want.Path == want.Path && slices.Equal(c.want.FIFOs(), want.FIFOs()) {
			return nil
		}
		return fmt.Errorf("the output of container %s is already being collected, from %v to %s", want.ContainerID, c.want.FIFOs(), c.want.Path)
	}
	c, err := follow(want, filepath.Join(s.dir, want.ContainerID), s.buffers, s.log)
	if err != nil {
		return err
	}
	if err := c.save(); err != nil {
		c.halt()
		return err
	}
	s.containers[want.ContainerID] = c
	s.lease.hold(want)
	return nil
}

// forget stops collecting c, which has been drained.
func (s *server) forget(c *container) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.containers[c.want.ContainerID] != c {
		return nil // forgotten by another request meanwhile
	}
	delete(s.containers, c.want.ContainerID)
	s.lease.drop(c.want.ContainerID)
	return c.forget()
}
