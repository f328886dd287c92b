// Package health finds out whether mounted volumes can be written to. It never writes, so a
// frozen file system does not block it, and it does not wait for a mount that hangs.
package health

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api/catalog"
)

const probeTimeout = 1500 * time.Millisecond

// Volume is a mounted volume that pods need to write to.
type Volume struct {
	Path string
	// Users are the user IDs of the containers that mount it. An unknown user is 0.
	Users []int64
	// RejectsFSGroup is set if the API would reject fsGroup for one of its pods.
	RejectsFSGroup bool
	// Own is set for a built-in volume, which is always mounted writable.
	Own bool
	// HostPath is set for a hostPath volume, of which only the permissions are judged.
	HostPath bool
	// DataPath is the mount path in a container that has had time to write data, or "".
	DataPath string
	// HostDir returns a directory on the file system from which the volume takes space as it fills, or "". It may be
	// nil.
	HostDir func() string
}

// Checker checks the volumes of a node. The zero value is ready for use.
type Checker struct {
	mu     sync.Mutex
	probes map[string]*probe // the latest, by path
}

// probe is a measurement in its own goroutine, because a system call on a dead mount cannot be canceled.
type probe struct {
	deadline time.Time
	done     chan struct{}

	// Valid once done is closed.
	fault       *Fault
	wasWritable bool
}

func (p *probe) finished() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// Check returns the fault of each volume, or nil in its place. At most one probe runs for each volume.
func (c *Checker) Check(volumes []Volume) []*Fault {
	faults := make([]*Fault, len(volumes))
	for i, p := range c.start(volumes) {
		select {
		case <-p.done:
		case <-time.After(time.Until(p.deadline)):
		}
		if p.finished() {
			faults[i] = p.fault
		} else {
			faults[i] = &Fault{Code: catalog.VolumeUnresponsive, Text: "does not respond: check its disk or storage server, and the node's connection to it", Advisory: volumes[i].HostPath}
		}
	}
	return faults
}

func (c *Checker) start(volumes []Volume) (probes []*probe) {
	c.mu.Lock()
	defer c.mu.Unlock()
	previous := c.probes
	c.probes = make(map[string]*probe, len(volumes))
	for _, v := range volumes {
		p := previous[v.Path]
		if p == nil || p.finished() {
			wasWritable := v.Own || (p != nil && p.wasWritable)
			p = &probe{deadline: time.Now().Add(probeTimeout), done: make(chan struct{}), wasWritable: wasWritable}
			go p.run(v)
		}
		c.probes[v.Path] = p
		probes = append(probes, p)
	}
	return probes
}

func (p *probe) run(v Volume) {
	defer close(p.done)
	s := measure(v)
	// The volume was just unmounted, or its file server does not let root in.
	if errors.Is(s.err, os.ErrNotExist) || errors.Is(s.err, os.ErrPermission) || errors.Is(s.err, unix.EINTR) {
		return
	}
	if s.err == nil && !s.readOnly() {
		p.wasWritable = true
	}
	p.fault = s.advisoryFault(v)
	if !v.HostPath { // a definite fault takes precedence
		p.fault = cmp.Or(s.fault(v, p.wasWritable), p.fault)
	}
}

// RejectsWrites reports whether the local file system at path is read-only, or was shut down after an error.
func RejectsWrites(path string) bool {
	s := measure(Volume{Path: path})
	return s.readOnly() || errors.Is(s.err, unix.EIO)
}

func measure(v Volume) (s sample) {
	var host unix.Statfs_t
	if v.HostDir != nil {
		dir := v.HostDir()
		s.hostFull = dir != "" && unix.Statfs(dir, &host) == nil && host.Bavail*uint64(host.Bsize) < fullBytes
	}
	if s.err = cmp.Or(unix.Statfs(v.Path, &s.fs), unix.Stat(v.Path, &s.root)); s.err != nil {
		return s
	}
	s.unreserved = host.Blocks > 0
	s.unlimited = s.unreserved && s.fs.Fsid == host.Fsid && s.fs.Blocks == host.Blocks
	if s.fs.Type == unix.EXT4_SUPER_MAGIC {
		// An ext4 file system that was shut down still serves statfs and stat from memory. Reading any extended
		// attribute, even a missing one, reveals the failure.
		if _, err := unix.Getxattr(v.Path, "user.troupe", nil); errors.Is(err, unix.EIO) {
			s.err = err
		}
		if isEmergencyReadOnly(s.root.Dev) {
			s.fs.Flags |= unix.ST_RDONLY
		}
	}
	s.empty = (v.DataPath != "" || s.deniesWrites(v.Users)) && isEmpty(v.Path)
	return s
}

// isEmergencyReadOnly reports whether ext4 rejects writes after an error. Recent kernels do not show that in statfs.
func isEmergencyReadOnly(device uint64) bool {
	link, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(device), unix.Minor(device)))
	if err != nil {
		return false
	}
	options, err := os.ReadFile(filepath.Join("/proc/fs/ext4", filepath.Base(link), "options"))
	return err == nil && slices.Contains(strings.Fields(string(options)), "emergency_ro")
}

func isEmpty(dir string) bool {
	f, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOATIME, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	names, _ := f.Readdirnames(2) // io.EOF for an empty directory
	return len(names) == 0 || slices.Equal(names, []string{"lost+found"})
}
