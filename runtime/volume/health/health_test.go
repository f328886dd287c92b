package health

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"golang.org/x/sys/unix"
)

func codeOf(f *Fault) string {
	if f == nil {
		return ""
	}
	return f.Code
}

// Each case changes the statfs and stat results of a healthy, half-full volume. The pod runs as user 1000, and the
// volume was writable before. A volume is nearly full below both 10% and 10 GiB of free space, or below 5% of free
// inodes. want is the fault's code. Denied permission is reported only if it is certain: on a local file system, only
// another user can write to the root directory, which is also empty or cannot be entered.
func TestFaults(t *testing.T) {
	for _, c := range []struct {
		name, want string
		change     func(*sample)
	}{
		{"healthy", "", func(*sample) {}},
		{"only reserved blocks are free", "VolumeFull", func(s *sample) { s.fs.Bfree, s.fs.Bavail = 5000, 0 }},
		{"92% used", "VolumeNearlyFull", func(s *sample) { s.fs.Bfree, s.fs.Bavail = 8000, 8000 }},
		{"a large share with 400 GB free", "", func(s *sample) { s.fs.Blocks, s.fs.Bfree, s.fs.Bavail = 1e11, 1e8, 1e8 }},
		{"no statistics", "", func(s *sample) { s.fs = unix.Statfs_t{} }},
		{"no inodes", "VolumeOutOfInodes", func(s *sample) { s.fs.Ffree = 0 }},
		{"few inodes", "VolumeNearlyFull", func(s *sample) { s.fs.Ffree = 10 }},
		{"read-only", "VolumeReadOnly", func(s *sample) { s.fs.Flags = unix.ST_RDONLY }},
		{"stale", "VolumeIOError", func(s *sample) { s.err = unix.ESTALE }},
		{"errors from a full host", "VolumeHostFull", func(s *sample) { s.err, s.hostFull = unix.EIO, true }},
		{"empty and root's", "VolumePermissionDenied", func(s *sample) { s.root.Mode, s.empty = 0o755, true }},
		{"private", "VolumePermissionDenied", func(s *sample) { s.root.Mode = 0o700 }},
		{"the user's own", "", func(s *sample) { s.root.Mode, s.root.Uid = 0o700, 1000 }},
		{"with subdirectories", "", func(s *sample) { s.root.Mode = 0o755 }},
		{"writable by a group", "", func(s *sample) { s.root.Mode, s.empty = 0o770, true }},
		{"a server that can map users", "", func(s *sample) { s.root.Mode, s.fs.Type = 0o700, unix.NFS_SUPER_MAGIC }},
	} {
		s := sample{
			fs:   unix.Statfs_t{Type: unix.EXT4_SUPER_MAGIC, Bsize: 4096, Blocks: 100000, Bfree: 50000, Bavail: 50000, Files: 1000, Ffree: 500},
			root: unix.Stat_t{Mode: 0o777},
		}
		c.change(&s)
		if f := s.fault(Volume{Users: []int64{1000}}, true); codeOf(f) != c.want {
			t.Errorf("%s: got %v, want %q", c.name, f, c.want)
		}
	}
	// The second argument of fault is whether the volume was ever writable.
	if f := (sample{fs: unix.Statfs_t{Flags: unix.ST_RDONLY, Bsize: 4096, Blocks: 1000}}).fault(Volume{}, false); f != nil {
		t.Errorf("a volume that was always read-only: %v", f)
	}
}

func TestFSGroupIsAdvisedOnlyWhereItIsValid(t *testing.T) {
	denied := sample{fs: unix.Statfs_t{Type: unix.EXT4_SUPER_MAGIC}, root: unix.Stat_t{Mode: 0o700}}
	for _, rejected := range []bool{false, true} {
		text := denied.fault(Volume{Users: []int64{1000}, RejectsFSGroup: rejected}, true).Text
		if strings.Contains(text, "fsGroup") == rejected {
			t.Errorf("RejectsFSGroup is %t, but the volume %s", rejected, text)
		}
	}
}

// A probe of a dead mount can block forever. It must not be started again, nor affect other volumes.
func TestHungProbeIsReportedAndNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c Checker
		var probes atomic.Int32
		resume := make(chan struct{})
		volumes := []Volume{{Path: t.TempDir() + "/a", HostDir: func() string { probes.Add(1); <-resume; return "" }}, {Path: t.TempDir() + "/b"}}
		for range 3 {
			if faults := c.Check(volumes); codeOf(faults[0]) != "VolumeUnresponsive" || faults[1] != nil || probes.Load() != 1 {
				t.Errorf("after %d probes: %v, %v; want one probe, VolumeUnresponsive and no fault", probes.Load(), faults[0], faults[1])
			}
		}
		close(resume)
		synctest.Wait()
		if f := c.Check(volumes)[0]; f != nil {
			t.Errorf("after the recovery: %v", f)
		}
	})
}

// An advisory fault may be intended. The volume here is empty, and only root can write to it. DataPath is set once a
// container has had time to write data, and Users are the UIDs of the containers that mount the volume.
func TestAdvisoryFaults(t *testing.T) {
	s := sample{fs: unix.Statfs_t{Type: unix.EXT4_SUPER_MAGIC}, root: unix.Stat_t{Mode: unix.S_IFDIR | 0o755}, empty: true}
	for _, c := range []struct {
		volume Volume
		want   string
	}{
		{Volume{}, ""},
		{Volume{DataPath: "/data"}, "VolumeEmpty"},
		{Volume{HostPath: true, Users: []int64{1000}}, "VolumePermissionDenied"},
		{Volume{HostPath: true, Users: []int64{1000, 0}}, ""},
	} {
		if f := s.advisoryFault(c.volume); codeOf(f) != c.want || f != nil && !f.Advisory {
			t.Errorf("%+v: got %v, want %q", c.volume, f, c.want)
		}
	}
	if v := (Volume{Path: t.TempDir(), DataPath: "/data"}); !measure(v).empty {
		t.Error("a new directory is not measured as empty")
	}
}
