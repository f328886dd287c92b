package keeper

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/backoff"
)

// Config of a Client.
type Config struct {
	Path    string // of the troupe-keeper binary
	RunDir  string // for its socket and state; need not survive a reboot
	DataDir string // for keeper.log
	Log     *slog.Logger

	// RestartMax caps the backoff for restarting a keeper that keeps exiting. The default is 5 s.
	RestartMax time.Duration
}

// Client is the agent's connection to the keeper, the process that writes container logs and outlives the agent.
// It starts and restarts the keeper, and holds the containers' output FIFOs open so that no output is lost in
// between. It is safe for concurrent use. Requests wait while the keeper restarts.
type Client struct {
	cfg    Config
	cancel context.CancelFunc
	done   chan struct{} // closed when watch has returned
	fence  *time.Timer   // calls fenceIfExpired

	repeating sync.Mutex // keeps a repeated Follow request from arriving after Forget

	mu        sync.Mutex
	heldFIFOs map[string][]int // container ID → descriptors of its FIFOs, never read
	agent     *Agent           // registered with each new keeper; may be nil
	// sockets holds duplicates of the listening sockets by name, to be sent to each new keeper.
	sockets        map[string]int
	lastKeeperExit time.Time         // when a keeper last exited unexpectedly
	leased         map[string]string // by ID, the cgroups of the containers that are killed when the node's lease from the leader expires
	leaseExpiry    int64             // the lease's expiry, in BootClock time
	// unconfirmed holds, by container ID, the logs of Follow requests to which no keeper has responded.
	unconfirmed map[string]Log
}

const (
	startTimeout    = 30 * time.Second // allows for an overloaded host
	retryFirst      = 10 * time.Millisecond
	responseTimeout = 20 * time.Second // longer than the keeper's drain timeout
	keeperLogMax    = 1 << 20
)

// errUnreachable means that the keeper is unreachable, perhaps only briefly.
var errUnreachable = errors.New("the keeper is not responding")

// Start finds the running keeper or starts one. One that was started from
// another file than Path, or speaks another protocol, is replaced without
// losing or doubling a line. ctx bounds the start, not the client.
func Start(ctx context.Context, cfg Config) (*Client, error) {
	path, err := filepath.Abs(cfg.Path)
	if err != nil {
		return nil, err
	}
	cfg.Path = path
	cfg.RestartMax = cmp.Or(cfg.RestartMax, 5*time.Second)
	for _, dir := range []string{cfg.RunDir, cfg.DataDir} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return nil, err
		}
	}
	watching, cancel := context.WithCancel(context.Background())
	c := &Client{
		cfg: cfg, cancel: cancel, done: make(chan struct{}),
		heldFIFOs: map[string][]int{}, sockets: map[string]int{}, leased: map[string]string{}, unconfirmed: map[string]Log{},
	}
	c.fence = time.AfterFunc(time.Hour, c.fenceIfExpired)
	c.fence.Stop() // until a container needs the lease
	conn, err := c.ensureRunning(ctx)
	if err != nil {
		cancel()
		c.closeDescriptors()
		return nil, err
	}
	go c.watch(watching, conn)
	return c, nil
}

// Close closes the client and leaves the keeper running.
func (c *Client) Close() error {
	c.cancel()
	<-c.done
	c.fence.Stop()
	c.closeDescriptors()
	return nil
}

// Stop closes the client and stops the keeper, for shutting down a node. Containers that keep running block
// once their FIFOs are full.
func (c *Client) Stop(ctx context.Context) error {
	c.cancel()
	<-c.done
	c.fence.Stop()
	defer c.closeDescriptors()
	conn, err := dial(ctx, c.cfg.RunDir)
	if err != nil {
		return nil // no keeper is running
	}
	defer conn.Close()
	return stop(ctx, conn)
}

// Follow starts copying a container's output to l.Path. It is idempotent. Call it before starting the
// container, because the shim waits until its FIFOs have a reader.
//
// If the keeper does not respond, Follow fails, but the container may be running already. Its output then waits
// until that keeper resumes, or the next one starts.
func (c *Client) Follow(ctx context.Context, l Log) error {
	if err := l.Check(); err != nil {
		return err
	}
	if l.Lease != "" && c.addLeased(l) {
		if err := c.sendLease(ctx); err != nil {
			return err
		}
	}
	c.mu.Lock()
	c.unconfirmed[l.ContainerID] = l
	c.mu.Unlock()
	_, err := c.request(ctx, Request{Op: OpFollow, Log: &l})
	if errors.Is(err, errUnreachable) {
		_ = c.holdFIFOs(l) // if they do not exist yet, there is no output to lose
	} else {
		c.dropUnconfirmed(l.ContainerID)
	}
	if err != nil {
		return fmt.Errorf("collect the output of container %s: %w", l.ContainerID, err)
	}
	return c.holdFIFOs(l)
}

func (c *Client) dropUnconfirmed(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.unconfirmed, id)
}

// followUnconfirmed repeats for a new keeper the Follow requests that its predecessor missed.
func (c *Client) followUnconfirmed(ctx context.Context) {
	c.mu.Lock()
	ids := slices.Collect(maps.Keys(c.unconfirmed))
	c.mu.Unlock()
	for _, id := range ids {
		if err := c.repeatFollow(ctx, id); err != nil {
			c.cfg.Log.Warn("cannot collect the output of a container", "container", id, "error", err)
		}
	}
}

// repeatFollow sends a container's Follow request again if it is unconfirmed.
func (c *Client) repeatFollow(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	c.repeating.Lock()
	defer c.repeating.Unlock()
	c.mu.Lock()
	l, found := c.unconfirmed[id]
	c.mu.Unlock()
	if !found {
		return nil
	}
	_, err := requestOnce(ctx, c.cfg.RunDir, Request{Op: OpFollow, Log: &l})
	if !errors.Is(err, errUnreachable) {
		c.dropUnconfirmed(id)
	}
	return err
}

// Drain waits until all output of an exited container is in its log, however slow the disk is. For a running
// container it gives up after a few seconds, unless the disk blocks that container.
func (c *Client) Drain(ctx context.Context, id string) error {
	for {
		response, err := c.request(ctx, Request{Op: OpDrain, ContainerID: id})
		if err != nil {
			return fmt.Errorf("drain output of container %s: %w", id, err)
		}
		if !response.Blocked {
			return nil
		}
	}
}

// Forget drains a container's output and stops collecting it. The log remains, and the caller may remove the
// FIFOs. An unknown ID is not an error.
func (c *Client) Forget(ctx context.Context, id string) error {
	if err := c.repeatFollow(ctx, id); errors.Is(err, errUnreachable) {
		return fmt.Errorf("collect the output of container %s: %w", id, err)
	}
	if _, err := c.request(ctx, Request{Op: OpForget, ContainerID: id}); err != nil {
		return fmt.Errorf("stop collecting the output of container %s: %w", id, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	CloseAll(c.heldFIFOs[id])
	delete(c.heldFIFOs, id)
	delete(c.leased, id)
	return nil
}

// List returns the logs that the keeper collects, sorted by container ID.
func (c *Client) List(ctx context.Context) ([]Log, error) {
	a, err := c.request(ctx, Request{Op: OpList})
	return a.Logs, err
}

// Guard makes this keeper and its successors restart the agent unless it is stopped deliberately.
func (c *Client) Guard(ctx context.Context, a Agent) error {
	if err := a.Check(); err != nil {
		return err
	}
	c.mu.Lock()
	c.agent = &a
	c.mu.Unlock()
	if _, err := c.request(ctx, Request{Op: OpGuard, Agent: &a}); err != nil {
		return fmt.Errorf("register the agent with the keeper: %w", err)
	}
	conn, err := dial(ctx, c.cfg.RunDir)
	if err != nil {
		return nil // the next keeper gets the sockets when it starts
	}
	defer conn.Close()
	if err := c.sendSockets(ctx, conn); !errors.Is(err, errUnreachable) {
		return err
	}
	return nil
}

// Extend renews the node's lease until d after sent, which must come from this process's clock. It never
// shortens the lease. The keeper writes each renewal to disk, so it is notified only if a container needs the
// lease.
func (c *Client) Extend(ctx context.Context, sent time.Time, d time.Duration) error {
	// Read BootClock first, so that a pause between the two clock reads can only shorten the lease.
	now, err := BootClock()
	if err != nil {
		return err
	}
	left := d - time.Since(sent)
	if left <= 0 {
		return nil // already expired
	}
	c.mu.Lock()
	c.leaseExpiry = max(c.leaseExpiry, now+left.Nanoseconds())
	needed := len(c.leased) > 0
	c.mu.Unlock()
	if !needed {
		return nil
	}
	return c.sendLease(ctx)
}

// LeaseLeft returns the time until the node's lease expires, which is negative afterwards.
func (c *Client) LeaseLeft() time.Duration {
	now, err := BootClock()
	if err != nil {
		return 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Duration(c.leaseExpiry - now)
}

// addLeased records that a container needs the lease, and reports whether that is new.
func (c *Client) addLeased(l Log) (fresh bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, known := c.leased[l.ContainerID]
	c.leased[l.ContainerID] = l.Lease
	return !known
}

// sendLease sends the lease's current expiry to the keeper.
func (c *Client) sendLease(ctx context.Context) error {
	c.mu.Lock()
	until := c.leaseExpiry
	c.mu.Unlock()
	if until == 0 {
		return nil // the node has had no lease yet
	}
	c.fence.Reset(c.LeaseLeft())
	if _, err := c.request(ctx, Request{Op: OpLease, Until: until}); err != nil {
		return fmt.Errorf("renew the node's lease: %w", err)
	}
	return nil
}

// May returns nil if a container that was passed to Follow with a Lease may start now.
func (c *Client) May(ctx context.Context, id string) error {
	_, err := c.request(ctx, Request{Op: OpMay, ContainerID: id})
	return err
}

// request sends q, and retries until a keeper responds or responseTimeout expires.
func (c *Client) request(ctx context.Context, q Request) (Response, error) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	for wait := retryFirst; ; wait = backoff.Next(wait, retryFirst, time.Second) {
		a, err := requestOnce(ctx, c.cfg.RunDir, q)
		if !errors.Is(err, errUnreachable) {
			return a, err
		}
		select {
		case <-ctx.Done():
			return a, fmt.Errorf("%w; see %s", err, c.logPath())
		case <-time.After(wait):
		}
	}
}

func requestOnce(ctx context.Context, runDir string, q Request) (Response, error) {
	conn, err := dial(ctx, runDir)
	if err != nil {
		return Response{}, err
	}
	defer conn.Close()
	return exchange(ctx, conn, q)
}

func dial(ctx context.Context, runDir string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "unix", Socket(runDir))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errUnreachable, err)
	}
	return conn, nil
}

func exchange(ctx context.Context, conn net.Conn, q Request) (Response, error) {
	cancelClose := context.AfterFunc(ctx, func() { conn.Close() })
	defer cancelClose()
	b, err := json.Marshal(q)
	if err != nil {
		return Response{}, err
	}
	if _, err := conn.Write(append(b, '\n')); err != nil {
		return Response{}, fmt.Errorf("%w: %w", errUnreachable, err)
	}
	return readResponse(conn)
}

// readResponse reads one response and returns its Error as an error.
func readResponse(conn net.Conn) (Response, error) {
	line, err := bufio.NewReader(conn).ReadBytes('\n')
	if err != nil {
		return Response{}, fmt.Errorf("%w: %w", errUnreachable, err)
	}
	var a Response
	if err := json.Unmarshal(line, &a); err != nil {
		return a, fmt.Errorf("decode the keeper's response: %w", err)
	}
	if a.Error != "" {
		return a, errors.New(a.Error)
	}
	return a, nil
}

// stop stops the keeper and waits until it closes conn. A keeper that is already exiting closes conn without a
// response.
func stop(ctx context.Context, conn net.Conn) error {
	if _, err := exchange(ctx, conn, Request{Op: OpStop}); err != nil && !errors.Is(err, errUnreachable) {
		return err
	}
	return awaitClose(ctx, conn)
}

// awaitClose waits until the keeper closes conn. The keeper never sends unsolicited data.
func awaitClose(ctx context.Context, conn net.Conn) error {
	cancelClose := context.AfterFunc(ctx, func() { conn.Close() })
	defer cancelClose()
	_, err := conn.Read(make([]byte, 1))
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err == nil {
		return errors.New("unexpected data from the keeper")
	}
	return nil
}

// ensureRunning starts or replaces the keeper as needed, and returns a connection that closes when it exits.
func (c *Client) ensureRunning(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if conn, err := dial(ctx, c.cfg.RunDir); err == nil {
		same, err := c.isCurrent(ctx, conn)
		if err == nil && same {
			err = c.registerAgent(ctx, conn) // it may have come up after an earlier spawn timed out
		}
		if err == nil && same {
			return conn, nil
		}
		if err == nil {
			c.cfg.Log.Info("replacing the keeper", "path", c.cfg.Path)
			err = stop(ctx, conn)
		}
		conn.Close()
		// If the keeper has exited meanwhile, start a new one.
		if err != nil && (ctx.Err() != nil || !errors.Is(err, errUnreachable)) {
			return nil, fmt.Errorf("contact the running keeper: %w", err)
		}
	}
	if err := c.saveLease(); err != nil {
		c.cfg.Log.Warn("cannot save the node's lease, so the next keeper may restart at-most-once containers", "error", err)
	}
	if err := c.spawn(ctx); err != nil {
		return nil, err
	}
	conn, err := dial(ctx, c.cfg.RunDir)
	if err != nil {
		return nil, err
	}
	_, err = c.isCurrent(ctx, conn) // only to hold the FIFOs and record the leased containers
	if err == nil {
		err = c.registerAgent(ctx, conn)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

// registerAgent sends the agent to supervise, and its sockets, to a keeper.
func (c *Client) registerAgent(ctx context.Context, conn net.Conn) error {
	c.mu.Lock()
	a := c.agent
	c.mu.Unlock()
	if a == nil {
		return nil
	}
	if _, err := exchange(ctx, conn, Request{Op: OpGuard, Agent: a}); err != nil {
		return err
	}
	return c.sendSockets(ctx, conn)
}

// isCurrent reports whether the keeper on conn has the expected binary and protocol version. It also opens the
// FIFOs of that keeper's containers and records which need the lease.
func (c *Client) isCurrent(ctx context.Context, conn net.Conn) (bool, error) {
	response, err := exchange(ctx, conn, Request{Op: OpList})
	if err != nil {
		return false, err
	}
	for _, l := range response.Logs {
		if l.Lease != "" {
			c.addLeased(l)
		}
		if err := c.holdFIFOs(l); err != nil {
			c.cfg.Log.Warn("cannot hold a container's FIFOs open; output may be lost if the keeper exits", "container", l.ContainerID, "error", err)
		}
	}
	peer, err := peerPID(conn)
	if err != nil {
		return false, err
	}
	running, err := os.Stat(fmt.Sprintf("/proc/%d/exe", peer))
	if os.IsNotExist(err) {
		return false, fmt.Errorf("%w: process %d has exited", errUnreachable, peer)
	}
	if err != nil {
		return false, fmt.Errorf("find the running keeper's executable: %w", err)
	}
	ours, err := os.Stat(c.cfg.Path)
	if err != nil {
		return false, fmt.Errorf("find the keeper's executable: %w", err)
	}
	return response.Version == Version && os.SameFile(running, ours), nil
}

func peerPID(conn net.Conn) (int32, error) {
	raw, err := conn.(*net.UnixConn).SyscallConn()
	if err != nil {
		return 0, err
	}
	var cred *unix.Ucred
	if cerr := raw.Control(func(fd uintptr) {
		cred, err = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	}); cerr != nil {
		return 0, cerr
	}
	if err != nil {
		return 0, err
	}
	return cred.Pid, nil
}

// spawn starts a keeper in a session of its own and returns when it is ready.
func (c *Client) spawn(ctx context.Context) error {
	flags := os.O_WRONLY | os.O_APPEND | os.O_CREATE
	if st, err := os.Stat(c.logPath()); err == nil && st.Size() > keeperLogMax {
		flags |= os.O_TRUNC
	}
	out, err := os.OpenFile(c.logPath(), flags, 0o640)
	if err != nil {
		return err
	}
	defer out.Close()
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()
	cmd := exec.Command(c.cfg.Path, "--run-dir", c.cfg.RunDir, "--ready-fd", "3") // the first of ExtraFiles
	cmd.Dir = "/"
	cmd.Stdout, cmd.Stderr = out, out
	cmd.ExtraFiles = []*os.File{w}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	err = cmd.Start()
	w.Close()
	if err != nil {
		return fmt.Errorf("start the keeper: %w", err)
	}
	go func() { _ = cmd.Wait() }() // only reaps it; watch detects the exit on the socket

	stopInterrupt := context.AfterFunc(ctx, func() { _ = r.SetReadDeadline(time.Unix(1, 0)) }) // a past deadline interrupts the read
	defer stopInterrupt()
	// The keeper writes "ok" or an error message to the pipe, and closes it.
	status, err := io.ReadAll(r)
	if err == nil && string(status) == "ok" {
		return nil
	}
	if err == nil {
		err = errors.New("it exited")
		if len(status) > 0 {
			err = errors.New(string(status))
		}
	}
	return fmt.Errorf("start the keeper %s: %w; see %s", c.cfg.Path, err, c.logPath())
}

func (c *Client) logPath() string { return filepath.Join(c.cfg.DataDir, "keeper.log") }

// watch restarts the keeper when it exits: immediately at first, and with backoff if it keeps exiting.
func (c *Client) watch(ctx context.Context, conn net.Conn) {
	defer close(c.done)
	wait := time.Duration(0)
	for {
		since := time.Now()
		err := awaitClose(ctx, conn)
		conn.Close()
		if ctx.Err() != nil {
			return
		}
		c.mu.Lock()
		c.lastKeeperExit = time.Now()
		c.mu.Unlock()
		if time.Since(since) > 2*c.cfg.RestartMax { // the keeper ran long enough to reset the backoff
			wait = 0
		}
		conn = nil
		for conn == nil {
			c.cfg.Log.Warn("lost the connection to the keeper; restarting it", "after", wait, "error", err)
			select {
			case <-ctx.Done():
			case <-time.After(wait):
			}
			if ctx.Err() != nil {
				return
			}
			conn, err = c.ensureRunning(ctx)
			wait = backoff.Next(wait, retryFirst, c.cfg.RestartMax)
		}
		c.followUnconfirmed(ctx)
	}
}

// holdFIFOs keeps a container's FIFOs open. The kernel discards a FIFO's data when its last descriptor closes,
// and a container can exit while the keeper is down.
func (c *Client) holdFIFOs(l Log) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.heldFIFOs[l.ContainerID]; ok {
		return nil
	}
	var fds []int
	for _, path := range l.FIFOs() {
		fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err != nil {
			CloseAll(fds)
			return fmt.Errorf("hold %s: %w", path, err)
		}
		fds = append(fds, fd)
	}
	c.heldFIFOs[l.ContainerID] = fds
	return nil
}

func (c *Client) closeDescriptors() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, fds := range c.heldFIFOs {
		CloseAll(fds)
	}
	clear(c.heldFIFOs)
	for _, fd := range c.sockets {
		unix.Close(fd)
	}
	clear(c.sockets)
}
