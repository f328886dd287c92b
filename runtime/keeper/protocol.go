// Package keeper is the client of the keeper, a small process that the agent starts and
// that outlives the agent. Package daemon implements the process. The keeper:
//
//   - Writes container output to log files, so that no container blocks on a full pipe
//     or loses output while the agent is down.
//   - Restarts the agent unless it was stopped deliberately, and holds the agent's
//     listening sockets in the meantime, so that clients wait instead of failing.
//   - Kills the containers that require the node's lease when the lease expires,
//     independently of the agent.
//
// The protocol runs on the socket RUN-DIR/keeper.sock. Each request and each response
// is one line of JSON. All requests are idempotent.
package keeper

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"

	"golang.org/x/sys/unix"
)

// Version is the protocol version. A keeper with another version is replaced. A new operation needs no new
// version, because an older keeper just responds with an error.
const Version = 3

// Defaults for [Log], which match kubelet's.
const (
	DefaultMaxSize  = 10 << 20
	DefaultMaxFiles = 5
)

// Log describes how to collect a container's output.
type Log struct {
	ContainerID string `json:"containerID"`
	Stdout      string `json:"stdout"`           // FIFO; created if missing
	Stderr      string `json:"stderr,omitempty"` // FIFO; none with a terminal
	Path        string `json:"path"`             // of the log, in the format of the Container Runtime Interface
	TTY         bool   `json:"tty,omitempty"`
	MaxSize     int64  `json:"maxSize,omitempty"`  // bytes before it is rotated
	MaxFiles    int    `json:"maxFiles,omitempty"` // the current one included
	Rate        int64  `json:"rate,omitempty"`     // sustained bytes per second for each stream; 0 is unlimited
	// Lease is the container's cgroup if it needs the node's lease. Its processes are killed when the lease
	// expires.
	Lease string `json:"lease,omitempty"`
}

// An ID becomes a file name.
var idPattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]*$`)

// maxIDLength is not part of idPattern, because a counted repetition makes a compiled pattern large.
const maxIDLength = 200

// ErrInvalid marks an invalid Log or Agent.
var ErrInvalid = errors.New("invalid")

// Check validates l.
func (l Log) Check() error {
	badCgroup := !filepath.IsAbs(l.Lease) || filepath.Clean(l.Lease) != l.Lease || l.Lease == "/"
	switch {
	case len(l.ContainerID) > maxIDLength || !idPattern.MatchString(l.ContainerID):
		return fmt.Errorf("container ID %q: %w: letters, digits, '_', '.' and '-' only", l.ContainerID, ErrInvalid)
	case !filepath.IsAbs(l.Path):
		return fmt.Errorf("container %s: log path %q: %w: must be absolute", l.ContainerID, l.Path, ErrInvalid)
	case !filepath.IsAbs(l.Stdout):
		return fmt.Errorf("container %s: stdout %q: %w: must be the absolute path of a FIFO", l.ContainerID, l.Stdout, ErrInvalid)
	case l.Stderr != "" && !filepath.IsAbs(l.Stderr):
		return fmt.Errorf("container %s: stderr %q: %w: must be the absolute path of a FIFO", l.ContainerID, l.Stderr, ErrInvalid)
	case l.Lease != "" && badCgroup:
		return fmt.Errorf("container %s: lease %q: %w: must be an absolute cgroup path", l.ContainerID, l.Lease, ErrInvalid)
	case l.MaxSize < 0 || l.MaxFiles < 0:
		return fmt.Errorf("container %s: %w: maxSize and maxFiles must not be negative", l.ContainerID, ErrInvalid)
	}
	return nil
}

// FIFOs returns the distinct FIFOs to read, stdout first.
func (l Log) FIFOs() []string {
	if l.TTY || l.Stderr == "" || l.Stderr == l.Stdout {
		return []string{l.Stdout}
	}
	return []string{l.Stdout, l.Stderr}
}

// Agent describes the process that the keeper restarts. To stop it without a restart, remove PIDFile first.
type Agent struct {
	PID     int      `json:"pid"`
	Args    []string `json:"args"` // the program's path first
	Dir     string   `json:"dir"`  // working directory
	Env     []string `json:"env,omitempty"`
	Output  string   `json:"output"` // file to which standard output and error go
	PIDFile string   `json:"pidFile"`
}

// Check validates a.
func (a Agent) Check() error {
	switch {
	case a.PID <= 0:
		return fmt.Errorf("agent: %w: process id %d", ErrInvalid, a.PID)
	case len(a.Args) == 0 || !filepath.IsAbs(a.Args[0]):
		return fmt.Errorf("agent %d: %w: the executable must be an absolute path", a.PID, ErrInvalid)
	case !filepath.IsAbs(a.Output) || !filepath.IsAbs(a.PIDFile):
		return fmt.Errorf("agent %d: %w: output and pidFile must be absolute paths", a.PID, ErrInvalid)
	}
	return nil
}

// Op is the operation of a request.
type Op string

// The operations. A name before a colon is the Request field that the operation uses.
const (
	OpPing   Op = "ping"   // ContainerID, optional: report whether it is blocked
	OpFollow Op = "follow" // Log: start collecting output
	OpDrain  Op = "drain"  // ContainerID: respond once all its output is in the log
	OpForget Op = "forget" // ContainerID: drain, then stop collecting
	OpList   Op = "list"
	OpGuard  Op = "guard"  // Agent: supervise it in place of any earlier agent
	OpStop   Op = "stop"   // exit, and keep the state for the next keeper
	OpLease  Op = "lease"  // Until: extend the node's lease, never shorten it
	OpMay    Op = "may"    // ContainerID: fail unless the lease allows it to start
	OpHold   Op = "hold"   // Sockets: replace the held sockets; OpGuard or the agent's final exit closes them
	OpTake   Op = "take"   // hand over the held sockets
	OpReturn Op = "return" // the agent's next exit is planned, so restart it immediately
	OpAttach Op = "attach" // ContainerID: no line buffering, and wait for lossless readers, until the connection closes
	OpDetach Op = "detach" // end this connection's OpAttach
)

// Request is one line from the client.
type Request struct {
	Op          Op       `json:"op"`
	ContainerID string   `json:"containerID,omitempty"`
	Log         *Log     `json:"log,omitempty"`
	Agent       *Agent   `json:"agent,omitempty"`
	Until       int64    `json:"until,omitempty"`   // in BootClock time
	Sockets     []string `json:"sockets,omitempty"` // names of the attached descriptors, in order
}

// Response is one line to the client.
type Response struct {
	Version int      `json:"version"`
	Error   string   `json:"error,omitempty"`
	Logs    []Log    `json:"logs,omitempty"`    // sorted by ContainerID
	Sockets []string `json:"sockets,omitempty"` // as in a request
	Loss    string   `json:"loss,omitempty"`    // for OpDetach: the output that could not be logged since OpAttach
	Blocked bool     `json:"blocked,omitempty"` // for OpPing and OpDrain: the container's output waits for the disk, or just did
}

// BootClock returns CLOCK_BOOTTIME in nanoseconds. All processes on the host share this clock, it cannot be
// set, and it advances during suspend.
func BootClock() (int64, error) {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		return 0, fmt.Errorf("read the clock CLOCK_BOOTTIME: %w", err)
	}
	return t.Nano(), nil
}

// Socket is where the keeper of a run directory listens.
func Socket(runDir string) string { return filepath.Join(runDir, "keeper.sock") }
