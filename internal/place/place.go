//go:build linux

package place

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/advice"
	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/internal/checkedjson"
)

// JoinToken is the variable of the environment in which "troupe up" hands a join
// token to the agent.
const JoinToken = "TROUPE_JOIN_TOKEN"

// What an agent puts into its directories, and what its operator may have put
// there before: a log, seccomp profiles, the root of a file system.
var (
	inData = []string{
		"addresses", "agent.json.new", "api", "audit", "containerd", "devices.json", "devices.json.new", "feed", "history", "ingress", "ingress.log", "journal", "journal.watermark", "keeper.log", "lock", "logs", "lost+found", "members.json", "members.json.new", "pki", "pods", "seal.key", "seccomp", "seeds.json", "seeds.json.new", "trouped.log", "trouped.log.1",
	}
	inRun = []string{"blank-mounts", "config.json", "config.json.new", "containerd", "device-plugins", "io", "keeper", "keeper.sock", "netns", "pod-resources", "proxy", "reconnect", "reconnect.new", "removed", "removed.new", "failures", "stopping", "troupe.pid", "troupe.pid.new", "troupe.sock", "troupe.sock.json", "troupe.sock.json.new"}
)

// Own refuses directories that hold what is not an agent's, before one starts
// there for the first time: "troupe down --purge" removes them.
func (d Dirs) Own() error {
	s, known, err := d.Read()
	if err != nil {
		return err
	}
	// An agent whose settings file is lost has left its lock and its key, which a single node keeps in "api".
	hasKey := exists(filepath.Join(d.Data, "pki", "machine.key")) || exists(filepath.Join(d.Data, "api", "machine.key"))
	used := !known && exists(d.Lockfile()) && hasKey
	if !known && !used {
		if err := onlyHolds("--data-dir", d.Data, inData); err != nil {
			return err
		}
	}
	if s.RunDir == d.Run || used && exists(filepath.Join(d.Run, "keeper.sock")) {
		return nil
	}
	return onlyHolds("--run-dir", d.Run, inRun)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func onlyHolds(flag, dir string, known []string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%s: %w", flag, err)
	}
	for _, e := range entries {
		if !slices.Contains(known, e.Name()) && !strings.HasPrefix(e.Name(), "seal.key.new-") && !onlyDisks(filepath.Join(dir, e.Name())) {
			return fmt.Errorf("%s %s contains %q, which does not belong to an agent and which \"troupe down\" would delete: use a dedicated directory, such as %s",
				flag, dir, e.Name(), filepath.Join(dir, "troupe"))
		}
	}
	return nil
}

// onlyDisks tells the folder of volumes that a purge has kept, or where a disk is mounted for
// them, from somebody's own of that name.
func onlyDisks(dir string) bool {
	if filepath.Base(dir) != "volumes" {
		return false
	}
	entries, err := os.ReadDir(dir)
	return err == nil && !slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		return e.Name() != "lost+found" && !strings.HasPrefix(e.Name(), "pvc-") && !strings.HasPrefix(e.Name(), "disk-")
	})
}

// Name is what an agent calls its cgroup and its containerd namespace unless
// told otherwise: no two data directories have the same.
func (d Dirs) Name() string {
	if d.Data == DataDir {
		return "troupe"
	}
	sum := sha256.Sum256([]byte(d.Data))
	return "troupe-" + hex.EncodeToString(sum[:4])
}

// Network names the network namespace of the calling process, and the boot
// that the name belongs to.
func Network() (string, error) {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "", err
	}
	ns, err := os.Readlink("/proc/self/ns/net")
	return strings.TrimSpace(string(boot)) + " " + ns, err
}

// PIDFile holds the agent's process id.
func (d Dirs) PIDFile() string { return filepath.Join(d.Run, "troupe.pid") }

// Log is where an agent in the background writes. What stood there before it grew
// too large is in the file of that name with ".1".
func (d Dirs) Log() string { return filepath.Join(d.Data, "trouped.log") }

// RunningConfig holds the settings of the running agent.
func (d Dirs) RunningConfig() string { return filepath.Join(d.Run, "config.json") }

// Failures counts the agents that have ended too soon, one after another.
func (d Dirs) Failures() string { return filepath.Join(d.Run, "failures") }

// Containerd is the directory of the containerd that the agent runs itself
// when the machine has none: configuration, state and socket.
func (d Dirs) Containerd() string { return filepath.Join(d.Run, "containerd") }

// Lock is taken by the agent that runs on the data directory, or is about to.
// The error is ErrTaken if there is one already.
func (d Dirs) Lock() (unlock func(), err error) {
	f, err := os.OpenFile(d.Lockfile(), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	// Unlike flock's, this lock can be asked for without being taken.
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		f.Close()
		if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EACCES) {
			err = ErrTaken
		}
		return nil, fmt.Errorf("data directory %s: %w", d.Data, err)
	}
	return func() { f.Close() }, nil
}

// ErrTaken is a data directory that an agent runs on.
var ErrTaken = errors.New("in use by another agent: stop that agent with \"troupe down\", or choose another --data-dir")

// Taken tells whether an agent runs on the data directory, or is about to: it
// may have no process id file yet. It is in no agent's way.
func (d Dirs) Taken() (bool, error) {
	f, err := os.Open(d.Lockfile())
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer f.Close()
	held := unix.Flock_t{Type: unix.F_WRLCK}
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &held); err != nil {
		return false, fmt.Errorf("data directory %s: %w", d.Data, err)
	}
	return held.Type != unix.F_UNLCK, nil
}

// WritePID writes the calling process's id and returns what removes it again.
// The process holds a lock on the file, so that one left by a process that was
// killed is told from one that is in use.
func (d Dirs) WritePID() (remove func(), err error) {
	if err := os.MkdirAll(d.Run, 0o755); err != nil {
		return nil, err
	}
	tmp := d.PIDFile() + ".new"
	if err := os.Remove(tmp); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	f, err := os.OpenFile(tmp, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if err == nil {
		_, err = fmt.Fprintln(f, os.Getpid())
	}
	if err == nil {
		err = d.alone(func() error { return os.Rename(tmp, d.PIDFile()) })
	}
	if err != nil {
		f.Close()
		return nil, fmt.Errorf("%s: %w", d.PIDFile(), err)
	}
	return func() {
		os.Remove(d.PIDFile())
		f.Close()
	}, nil
}

// TakePID is PID, and removes the file, be it held or not: the keeper starts no
// agent in place of one that ended without it. The file of an agent that comes
// up meanwhile stays, for the next call.
func (d Dirs) TakePID() (pid int, err error) {
	err = d.alone(func() error {
		if pid, err = d.PID(); err != nil {
			return err
		}
		if err := os.Remove(d.PIDFile()); !errors.Is(err, os.ErrNotExist) {
			return err
		}
		return nil
	})
	if errors.Is(err, os.ErrNotExist) {
		return 0, nil // no run directory
	}
	return pid, err
}

// alone runs f while nobody else puts the process id file there or takes it away.
func (d Dirs) alone(f func() error) error {
	dir, err := os.Open(d.Run)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := unix.Flock(int(dir.Fd()), unix.LOCK_EX); err != nil {
		return fmt.Errorf("%s: %w", d.Run, err)
	}
	return f()
}

// PID is the running agent's process id, 0 if none runs: a file that no process
// holds counts as none, whatever has its process id by now.
func (d Dirs) PID() (int, error) {
	f, err := os.Open(d.PIDFile())
	if errors.Is(err, os.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	defer f.Close()
	switch err := unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB); {
	case err == nil:
		return 0, nil
	case !errors.Is(err, unix.EWOULDBLOCK):
		return 0, fmt.Errorf("%s: %w", d.PIDFile(), err)
	}
	b, err := io.ReadAll(f)
	if err != nil {
		return 0, err
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(b)))
	if err != nil {
		return 0, fmt.Errorf("%s: not a process id: %w", d.PIDFile(), err)
	}
	if !IsAgent(pid) {
		return 0, nil
	}
	return pid, nil
}

// IsAgent says whether that process is an agent, and not a zombie.
func IsAgent(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return false
	}
	open, end := strings.IndexByte(string(stat), '('), strings.LastIndexByte(string(stat), ')')
	if open < 0 || end < open || end+2 >= len(stat) {
		return false
	}
	return string(stat[open+1:end]) == "trouped" && stat[end+2] != 'Z'
}

// Settings are what an agent was started with, as far as somebody else has to
// know it to stop it or to remove what it made.
type Settings struct {
	Node                string `json:"node"`
	RunDir              string `json:"runDir"`
	Socket              string `json:"socket,omitempty"` // where clients find it; empty: not known
	Containerd          string `json:"containerd"`       // address of the daemon's socket
	ContainerdNamespace string `json:"containerdNamespace"`
	PrivateContainerd   bool   `json:"privateContainerd"` // the agent's own, to be stopped with it
	CgroupParent        string `json:"cgroupParent"`
	PodCIDR             string `json:"podCIDR"` // of all machines
	ServiceCIDR         string `json:"serviceCIDR"`
	ClusterDomain       string `json:"clusterDomain,omitempty"`
	Network             string `json:"network"` // of the namespace that the agent runs in
}

func (d Dirs) settings() string { return filepath.Join(d.Data, "agent.json") }

// Write keeps s in the data directory, and beside its socket where that is.
func (d Dirs) Write(s Settings) error {
	if s.Socket != "" {
		if err := d.Tell(s.Socket); err != nil {
			return err
		}
	}
	f, _, _ := d.readSettings() // a damaged file is replaced
	f.Settings = s
	return d.writeSettings(f)
}

func (d Dirs) writeSettings(f settingsFile) error {
	b, err := checkedjson.Marshal(f.withLegacyGuard())
	if err != nil {
		return err
	}
	return replace(d.settings(), b)
}

// Read is what the last agent with this data directory wrote, and false if
// there was none.
func (d Dirs) Read() (Settings, bool, error) {
	f, known, err := d.readSettings()
	return f.Settings, known, err
}

func (d Dirs) readSettings() (settingsFile, bool, error) {
	var s settingsFile
	b, err := os.ReadFile(d.settings())
	if errors.Is(err, os.ErrNotExist) {
		return s, false, nil
	}
	if err != nil {
		return s, false, err
	}
	if err := checkedjson.Unmarshal(b, &s); err != nil {
		return settingsFile{}, false, advice.New(fmt.Errorf("%s is damaged: %w", d.settings(), err), advice.Option{
			Purpose:  "let the agent write it again, which loses nothing if you start the agent with the same flags as before",
			Commands: []string{advice.MoveAside(d.settings())},
		})
	}
	return s.withoutLegacyGuard(), true, nil
}

// replace writes a file so that a reader sees the old or the new one, whole.
func replace(path string, b []byte) error { return atomicfile.WriteSync(path, b, 0o644) }
