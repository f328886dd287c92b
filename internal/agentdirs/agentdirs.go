//go:build linux

package agentdirs

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/netip"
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

// JoinToken is the environment variable in which "troupe up" passes a join token to the agent.
const JoinToken = "TROUPE_JOIN_TOKEN"

// The entries that an agent creates in its directories, and those that an administrator may have
// created earlier: a log, seccomp profiles and lost+found.
var (
	dataEntries = []string{
		"addresses", "agent.json.new", "api", "audit", "containerd", "devices.json", "devices.json.new", "feed", "history", "ingress", "ingress.log", "journal", "journal.watermark", "keeper.log", "last-crash.log", "last-crash.log.new", "lock", "logs", "lost+found", "members.json", "members.json.new", "mesh.json", "mesh.json.new", "pki", "pods", "seal.key", "seccomp", "seeds.json", "seeds.json.new", "trouped.log", "trouped.log.1",
	}
	runEntries = []string{"blank-mounts", "config.json", "config.json.new", "containerd", "crashes", "device-plugins", "io", "keeper", "keeper.sock", "netns", "pod-resources", "proxy", "reconnect", "reconnect.new", "removed", "removed.new", "failures", "stopping", "troupe.pid", "troupe.pid.new", "troupe.sock", "troupe.sock.json", "troupe.sock.json.new", "upgrade"}
)

// Own rejects directories that contain unrelated files before an agent first uses them,
// because "troupe down --purge" would delete those files.
func (d Dirs) Own() error {
	settings, hasSettings, err := d.Read()
	if err != nil {
		return err
	}
	// An agent whose settings file is lost has left its lock and its key, which a single node keeps in "api".
	hasKey := exists(filepath.Join(d.Data, "pki", "machine.key")) || exists(filepath.Join(d.Data, "api", "machine.key"))
	settingsLost := !hasSettings && exists(d.Lockfile()) && hasKey
	if !hasSettings && !settingsLost {
		if err := checkEntries("--data-dir", d.Data, dataEntries); err != nil {
			return err
		}
	}
	usedBefore := settings.RunDir == d.Run || settingsLost && exists(filepath.Join(d.Run, "keeper.sock"))
	if usedBefore {
		return nil
	}
	return checkEntries("--run-dir", d.Run, runEntries)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// checkEntries returns an error if dir has an entry that is not an agent's. flag names dir in that error.
func checkEntries(flag, dir string, allowed []string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%s: %w", flag, err)
	}
	for _, e := range entries {
		known := slices.Contains(allowed, e.Name()) || strings.HasPrefix(e.Name(), "seal.key.new-")
		if !known && !isVolumesDir(filepath.Join(dir, e.Name())) {
			return fmt.Errorf("%s %s contains %q, which does not belong to an agent and which \"troupe down\" would delete: use a dedicated directory, such as %s",
				flag, dir, e.Name(), filepath.Join(dir, "troupe"))
		}
	}
	return nil
}

// VolumeStaging is the subdirectory of the volumes directory that holds temporary files.
const VolumeStaging = "_staging"

// IsReservedVolumeName reports whether an entry of the volumes directory is known not to be a volume.
func IsReservedVolumeName(name string) bool { return name == VolumeStaging || name == "lost+found" }

// isVolumesDir reports whether dir holds the volumes that a purge has kept, or is an empty disk
// mounted for volumes, rather than an unrelated directory of the same name.
func isVolumesDir(dir string) bool {
	if filepath.Base(dir) != "volumes" {
		return false
	}
	entries, err := os.ReadDir(dir)
	return err == nil && !slices.ContainsFunc(entries, func(e os.DirEntry) bool {
		return !IsReservedVolumeName(e.Name()) && !strings.HasPrefix(e.Name(), "pvc-") && !strings.HasPrefix(e.Name(), "disk-")
	})
}

// Name is the default name of the agent's cgroup and containerd namespace, unique per data directory.
func (d Dirs) Name() string {
	if d.Data == DataDir {
		return "troupe"
	}
	sum := sha256.Sum256([]byte(d.Data))
	return "troupe-" + hex.EncodeToString(sum[:4])
}

// Network identifies the calling process's network namespace, qualified by the boot ID.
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

// Log is the log file of a detached agent. The rotated log has the suffix ".1".
func (d Dirs) Log() string { return filepath.Join(d.Data, "trouped.log") }

// RunningConfig holds the settings of the running agent.
func (d Dirs) RunningConfig() string { return filepath.Join(d.Run, "config.json") }

// Failures is the file that counts the agent's consecutive early exits.
func (d Dirs) Failures() string { return filepath.Join(d.Run, "failures") }

// Upgrade is the directory with the state of an upgrade that can still be rolled back.
func (d Dirs) Upgrade() string { return filepath.Join(d.Run, "upgrade") }

// Containerd is the directory for the configuration, state and socket of the private containerd,
// which the agent runs if the host has none.
func (d Dirs) Containerd() string { return filepath.Join(d.Run, "containerd") }

// Lock locks the data directory for an agent. It returns [ErrTaken] if another agent has the lock.
func (d Dirs) Lock() (unlock func(), err error) {
	f, err := os.OpenFile(d.Lockfile(), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	// Unlike flock, an OFD lock can be tested without acquiring it.
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}); err != nil {
		f.Close()
		if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EACCES) {
			err = ErrTaken
		}
		return nil, fmt.Errorf("data directory %s: %w", d.Data, err)
	}
	return func() { f.Close() }, nil
}

// ErrTaken means that an agent has locked the data directory.
var ErrTaken = errors.New("in use by another agent: stop that agent with \"troupe down\", or choose another --data-dir")

// Taken reports whether an agent has locked the data directory, which precedes writing the PID
// file. Taken does not acquire the lock, so it cannot make a starting agent fail.
func (d Dirs) Taken() (bool, error) {
	f, err := os.Open(d.Lockfile())
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_WRLCK}
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock); err != nil {
		return false, fmt.Errorf("data directory %s: %w", d.Data, err)
	}
	return lock.Type != unix.F_UNLCK, nil
}

// WritePID writes the PID file and returns a function that removes it. The process keeps the
// file locked, which distinguishes it from the stale file of a killed process.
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
		err = d.withPIDLock(func() error { return os.Rename(tmp, d.PIDFile()) })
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

// TakePID is like [Dirs.PID], but also removes the file, locked or not, so that the keeper (the
// agent's watchdog process) does not restart the agent.
// The file of an agent that starts concurrently remains for the next call.
func (d Dirs) TakePID() (pid int, err error) {
	err = d.withPIDLock(func() error {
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

// withPIDLock runs f under the lock that serializes WritePID and TakePID.
func (d Dirs) withPIDLock(f func() error) error {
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

// PID returns the running agent's process ID, or 0. An unlocked file is stale, even if another
// process has reused the ID.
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
	case err == nil: // no agent holds the lock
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

// IsAgent reports whether the process is an agent, and not a zombie.
func IsAgent(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return false
	}
	// The format is "PID (COMMAND) STATE ...", and COMMAND can contain parentheses.
	open, end := strings.IndexByte(string(stat), '('), strings.LastIndexByte(string(stat), ')')
	if open < 0 || end < open || end+2 >= len(stat) {
		return false
	}
	command, state := string(stat[open+1:end]), stat[end+2]
	return command == "trouped" && state != 'Z'
}

// Settings are the agent's settings that other programs need to stop it and clean up after it.
type Settings struct {
	Node                string `json:"node"`
	RunDir              string `json:"runDir"`
	Socket              string `json:"socket,omitempty"` // empty if unknown
	Containerd          string `json:"containerd"`       // address of the daemon's socket
	ContainerdNamespace string `json:"containerdNamespace"`
	PrivateContainerd   bool   `json:"privateContainerd"` // the agent's own, to be stopped with it
	CgroupParent        string `json:"cgroupParent"`
	PodCIDR             string `json:"podCIDR"` // of the whole cluster
	ServiceCIDR         string `json:"serviceCIDR"`
	ClusterDomain       string `json:"clusterDomain,omitempty"`
	Network             string `json:"network"` // the agent's network namespace; see [Network]

	// The cluster's network options, which are zero for IPv4 on the built-in pod network.
	PodCIDR6     netip.Prefix `json:"podCIDR6,omitzero"`
	ServiceCIDR6 netip.Prefix `json:"serviceCIDR6,omitzero"`
	CNI          bool         `json:"cni,omitempty"`

	// The agent's --cni-conf-dir, --cni-bin-dir and --cni-chain; empty if unknown.
	CNIConfDir string `json:"cniConfDir,omitempty"`
	CNIBinDir  string `json:"cniBinDir,omitempty"`
	CNIChain   string `json:"cniChain,omitempty"`
}

func (d Dirs) settingsPath() string { return filepath.Join(d.Data, "agent.json") }

// Write stores s in the data directory, and writes the owner file of its socket.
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
	// If the directory requires features, withLegacyGuard appends a note to serviceCIDR. That stops agents which
	// are too old to check the requirements, because they refuse to start with a different serviceCIDR.
	b, err := checkedjson.Marshal(f.withLegacyGuard())
	if err != nil {
		return err
	}
	return writeDurably(d.settingsPath(), b)
}

// Read returns the settings of the directory's last agent, and false if there was none.
func (d Dirs) Read() (Settings, bool, error) {
	f, found, err := d.readSettings()
	return f.Settings, found, err
}

func (d Dirs) readSettings() (settingsFile, bool, error) {
	var s settingsFile
	b, err := os.ReadFile(d.settingsPath())
	if errors.Is(err, os.ErrNotExist) {
		return s, false, nil
	}
	if err != nil {
		return s, false, err
	}
	if err := checkedjson.Unmarshal(b, &s); err != nil {
		return settingsFile{}, false, advice.New(fmt.Errorf("%s is damaged: %w", d.settingsPath(), err), advice.Option{
			Purpose:  "let the agent write it again, which loses nothing if you start the agent with the same flags as before",
			Commands: []string{advice.MoveAside(d.settingsPath())},
		})
	}
	return s.withoutLegacyGuard(), true, nil
}

// writeDurably writes a file atomically and durably.
func writeDurably(path string, b []byte) error { return atomicfile.WriteSync(path, b, 0o644) }

// The directories with the sockets of device plugins and of the pod-resources API. They have these names both in the
// run directory and in the kubelet directory.
const (
	DevicePlugins = "device-plugins"
	PodResources  = "pod-resources"
)
