// Package daemon implements the keeper, which copies container output from FIFOs to log
// files. Package keeper describes its lifecycle and protocol.
//
// The keeper can be killed at any time without losing or duplicating output; journal.go
// explains how. Unread output stays in the FIFOs, because the shims and the agent hold
// them open. Only a stalled disk makes the keeper drop output; see stall.go.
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
	disk    *logDisk
	guard   *guard   // restarts the agent
	sockets *sockets // the agent's listening sockets
	lease   *lease   // kills at-most-once containers when the node's lease expires
	stop    context.CancelFunc

	mu         sync.Mutex
	containers map[string]*container
}

// Run runs the keeper until ctx is done or a client sends OpStop. The next keeper resumes from the state in
// RunDir.
func Run(ctx context.Context, c Config) error {
	dir := keeper.StateDir(c.RunDir)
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
		dir: dir, log: c.Log, disk: &logDisk{buffers: newBufferPool(2 * runtime.GOMAXPROCS(0))}, guard: newGuard(c.Log, held.drop), sockets: held, stop: stop,
		containers: map[string]*container{},
	}
	if s.lease, err = openLease(c.RunDir, c.Log); err != nil {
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
	old := unix.Umask(0o177) // creates the socket with mode 0600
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
		if name != "lock" && name != keeper.LeaseFileName && !has(id+".json") { // left by an interrupted forget
			if err := os.Remove(filepath.Join(s.dir, name)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *server) resumeOne(id string) error {
	var spec keeper.Log
	b, err := os.ReadFile(filepath.Join(s.dir, id+".json"))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, &spec); err != nil {
		return fmt.Errorf("read %s.json: %w", id, err)
	}
	if spec.ContainerID != id {
		return fmt.Errorf("%s.json belongs to container %q", id, spec.ContainerID)
	}
	s.lease.register(spec) // the container may be running even if its output cannot be collected
	state := filepath.Join(s.dir, id)
	if _, err := os.Stat(spec.Stdout); os.IsNotExist(err) {
		removed := fmt.Errorf("its FIFO %s was removed", spec.Stdout)
		if spec.Lease != "" {
			return removed // the next keeper needs the record too
		}
		return errors.Join(removed, removeState(state))
	}
	c, err := follow(spec, state, s.disk, s.log)
	if err != nil {
		return err
	}
	s.containers[id] = c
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
	detach := notAttached
	defer func() { detach() }()
	in := bufio.NewScanner(conn)
	in.Buffer(nil, requestMax)
	for in.Scan() {
		var request keeper.Request
		response := keeper.Response{Version: keeper.Version}
		var toSend []int
		received := conn.takeFDs()
		err := json.Unmarshal(in.Bytes(), &request)
		switch {
		case err != nil:
		case request.Op == keeper.OpAttach:
			detach()
			detach, err = s.attach(request.ContainerID)
		case request.Op == keeper.OpDetach:
			response.Loss = detach()
			detach = notAttached
		case request.Op == keeper.OpHold:
			err, received = s.sockets.hold(request.Sockets, received), nil
			if err == nil {
				s.guard.log.Info("holding the agent's listening sockets", "names", request.Sockets)
			}
		case request.Op == keeper.OpPing:
			response.Blocked = s.disk.blocks(request.ContainerID)
		case request.Op == keeper.OpDrain:
			if c := s.collector(request.ContainerID); c != nil {
				response.Blocked = c.drain(ctx)
			}
		case request.Op == keeper.OpTake:
			response.Sockets, toSend = s.sockets.take()
		default:
			response.Logs, err = s.handle(ctx, request)
		}
		if err != nil {
			response.Error = err.Error()
		}
		b, err := json.Marshal(response)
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
		if request.Op == keeper.OpStop {
			s.stop()
			return
		}
	}
}

func (s *server) handle(ctx context.Context, request keeper.Request) ([]keeper.Log, error) {
	switch request.Op {
	case keeper.OpStop:
		return nil, nil
	case keeper.OpFollow:
		if request.Log == nil {
			return nil, errors.New("follow: no log given")
		}
		return nil, s.follow(*request.Log)
	case keeper.OpForget:
		c := s.collector(request.ContainerID)
		if c != nil {
			c.drain(ctx)
			c.finish() // waits for the disk, so s.mu must not be held
		}
		return nil, s.forget(request.ContainerID, c)
	case keeper.OpGuard:
		if request.Agent == nil {
			return nil, errors.New("guard: no agent given")
		}
		return nil, s.guard.watch(ctx, *request.Agent)
	case keeper.OpReturn:
		s.guard.expectExit()
		return nil, nil
	case keeper.OpLease:
		return nil, s.lease.extend(request.Until)
	case keeper.OpMay:
		return nil, s.lease.checkStart(request.ContainerID)
	case keeper.OpList:
		s.mu.Lock()
		defer s.mu.Unlock()
		var logs []keeper.Log
		for _, id := range slices.Sorted(maps.Keys(s.containers)) {
			logs = append(logs, s.containers[id].spec)
		}
		return logs, nil
	}
	return nil, fmt.Errorf("operation %q is not known to this keeper", request.Op)
}

// collector returns nil if the container's output is not being collected.
func (s *server) collector(id string) *container {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.containers[id]
}

// notAttached is the detach function of a connection without an attachment.
func notAttached() (loss string) { return "" }

func (s *server) attach(id string) (detach func() (loss string), err error) {
	if c := s.collector(id); c != nil {
		return c.attach(), nil
	}
	return notAttached, fmt.Errorf("the output of container %s is not being collected", id)
}

func (s *server) follow(spec keeper.Log) error {
	if err := spec.Check(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.containers[spec.ContainerID]; c != nil {
		if c.spec.Path == spec.Path && slices.Equal(c.spec.FIFOs(), spec.FIFOs()) {
			return nil
		}
		return fmt.Errorf("the output of container %s is already being collected, from %v to %s", spec.ContainerID, c.spec.FIFOs(), c.spec.Path)
	}
	c, err := follow(spec, filepath.Join(s.dir, spec.ContainerID), s.disk, s.log)
	if err != nil {
		return err
	}
	if err := c.save(); err != nil {
		c.halt()
		return err
	}
	s.containers[spec.ContainerID] = c
	s.lease.register(spec)
	return nil
}

// forget removes a container. c is its finished collector, or nil if it has none.
func (s *server) forget(id string, c *container) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.containers[id] != c {
		return nil // changed by another request meanwhile
	}
	leased := s.lease.unregister(id)
	if c == nil {
		// resumeOne keeps the state file of an at-most-once container even if it cannot collect its output.
		if leased {
			return removeState(filepath.Join(s.dir, id))
		}
		return nil
	}
	delete(s.containers, id)
	return removeState(c.statePath)
}
