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

// Version of the protocol. A keeper of another one is replaced. An operation that is
// new needs no other version: who does not know it says so, and goes on.
const Version = 3

// What kubelet keeps of a container's log, for the fields of [Log] left zero.
const (
	DefaultMaxSize  = 10 << 20
	DefaultMaxFiles = 5
)

// Log is a container whose output becomes a log file.
type Log struct {
	ContainerID string `json:"containerID"`
	Stdout      string `json:"stdout"`           // FIFO; made when it is not there
	Stderr      string `json:"stderr,omitempty"` // FIFO; none with a terminal
	Path        string `json:"path"`             // of the log, in the format of the Container Runtime Interface
	TTY         bool   `json:"tty,omitempty"`
	MaxSize     int64  `json:"maxSize,omitempty"`  // bytes before it is rotated
	MaxFiles    int    `json:"maxFiles,omitempty"` // the current one included
	Rate        int64  `json:"rate,omitempty"`     // bytes a second that are read of a stream that floods; 0: all
	// Lease is the container's control group if it may run only under the
	// machine's lease; its processes are killed when that has run out.
	Lease string `json:"lease,omitempty"`
}

// An ID becomes a file name.
var idPattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]*$`)

// maxIDLength is not part of idPattern, because a counted repetition makes a compiled pattern large.
const maxIDLength = 200

// ErrInvalid is a Log that cannot be followed as it stands.
var ErrInvalid = errors.New("invalid")

// Check tells what is wrong with l.
func (l Log) Check() error {
	switch {
	case len(l.ContainerID) > maxIDLength || !idPattern.MatchString(l.ContainerID):
		return fmt.Errorf("container ID %q: %w: letters, digits, '_', '.' and '-' only", l.ContainerID, ErrInvalid)
	case !filepath.IsAbs(l.Path):
		return fmt.Errorf("container %s: log path %q: %w: must be absolute", l.ContainerID, l.Path, ErrInvalid)
	case !filepath.IsAbs(l.Stdout):
		return fmt.Errorf("container %s: stdout %q: %w: must be the absolute path of a FIFO", l.ContainerID, l.Stdout, ErrInvalid)
	case l.Stderr != "" && !filepath.IsAbs(l.Stderr):
		return fmt.Errorf("container %s: stderr %q: %w: must be the absolute path of a FIFO", l.ContainerID, l.Stderr, ErrInvalid)
	case l.Lease != "" && (!filepath.IsAbs(l.Lease) || filepath.Clean(l.Lease) != l.Lease || l.Lease == "/"):
		return fmt.Errorf("container %s: lease %q: %w: must be an absolute cgroup path", l.ContainerID, l.Lease, ErrInvalid)
	case l.MaxSize < 0 || l.MaxFiles < 0:
		return fmt.Errorf("container %s: %w: maxSize and maxFiles must not be negative", l.ContainerID, ErrInvalid)
	}
	return nil
}

// FIFOs that l is read from.
func (l Log) FIFOs() []string {
	if l.TTY || l.Stderr == "" || l.Stderr == l.Stdout {
		return []string{l.Stdout}
	}
	return []string{l.Stdout, l.Stderr}
}

// Agent is the process that the keeper starts again. It has ended in order when
// its PIDFile is gone: whoever stops it removes that first.
type Agent struct {
	PID     int      `json:"pid"`
	Args    []string `json:"args"` // the program's path first
	Dir     string   `json:"dir"`  // in which it runs
	Env     []string `json:"env,omitempty"`
	Output  string   `json:"output"` // file to which standard output and error go
	PIDFile string   `json:"pidFile"`
}

// Check tells what is wrong with a.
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

// Op is what a request asks for.
type Op string

// The operations.
const (
	OpPing   Op = "ping"
	OpFollow Op = "follow" // Log
	OpDrain  Op = "drain"  // ContainerID: answer when what it printed until its end is in the file
	OpForget Op = "forget" // ContainerID: drain, then follow it no longer
	OpList   Op = "list"
	OpGuard  Op = "guard"  // Agent: start it again when it ends without having been told to; the last one said is the one
	OpStop   Op = "stop"   // end, leaving everything for the next keeper
	OpLease  Op = "lease"  // Until: containers that need the machine's lease may run until then; it never shortens
	OpMay    Op = "may"    // ContainerID: it needs the lease and may be started now, or why not
	OpHold   Op = "hold"   // Sockets, which come with the request: hold these alone, for the agent that is guarded; its next guard, or its end for good, lets them go
	OpTake   Op = "take"   // give back what is held: answered with Sockets
	OpReturn Op = "return" // the agent that is guarded ends in order: start it again at once
	OpAttach Op = "attach" // ContainerID: until the connection ends, what it prints is in the file at once
)

// Request is one line from the client.
type Request struct {
	Op          Op       `json:"op"`
	ContainerID string   `json:"containerID,omitempty"`
	Log         *Log     `json:"log,omitempty"`
	Agent       *Agent   `json:"agent,omitempty"`
	Until       int64    `json:"until,omitempty"`   // of the clock BootClock
	Sockets     []string `json:"sockets,omitempty"` // the names of those that come with it, in order
}

// Response is one line to the client.
type Response struct {
	Version int      `json:"version"`
	Error   string   `json:"error,omitempty"`
	Logs    []Log    `json:"logs,omitempty"`    // sorted by ContainerID
	Sockets []string `json:"sockets,omitempty"` // as in a request
}

// BootClock is how long ago the machine booted, in nanoseconds: a clock that
// all processes of a machine share, that nobody sets, and that goes on while the
// machine sleeps (clock_gettime(2), CLOCK_BOOTTIME).
func BootClock() (int64, error) {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		return 0, fmt.Errorf("read the clock CLOCK_BOOTTIME: %w", err)
	}
	return t.Nano(), nil
}

// Socket is where the keeper of a run directory listens.
func Socket(runDir string) string { return filepath.Join(runDir, "keeper.sock") }
