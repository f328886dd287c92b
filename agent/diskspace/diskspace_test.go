package diskspace

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/host"
)

// Copying a release to /usr must stop before it causes disk pressure on the data directory, /var. The fake disk's free
// space shrinks as the archive is read. If /var is on another disk, it does not matter that it is full. Pressure begins
// below 10% free, and the guard keeps a quarter more: 1,250,000 bytes here. The first case leaves 1,300,000.
func TestAWriteStopsBeforeDiskPressure(t *testing.T) {
	const disk, release = 10_000_000, 1_000_000
	for name, c := range map[string]struct {
		free      int
		otherDisk bool
		refused   bool
	}{
		"enough space":                     {free: 2_300_000},
		"it fits only below the threshold": {free: 1_400_000, refused: true},
		"the programs have another disk":   {free: 1_100_000, otherDisk: true},
	} {
		archive := bytes.NewReader(make([]byte, release))
		free := func() int64 { return int64(c.free - release + archive.Len()) }
		g := &Guard{target: "/usr", dataDir: "/var", statfs: func(dir string, fs *unix.Statfs_t) error {
			*fs = unix.Statfs_t{Bsize: 1, Blocks: disk, Bavail: uint64(free())}
			if c.otherDisk && dir == "/var" {
				fs.Blocks, fs.Bavail = 2*disk, 1
			}
			return nil
		}}
		_, err := io.Copy(io.Discard, io.TeeReader(archive, g))
		if pressure := !c.otherDisk && free() < host.StorageLeast(disk); pressure || (err != nil) != c.refused || !errors.Is(err, g.Refusal()) {
			t.Errorf("%s: got %v with %d bytes free, want refused=%t and no disk pressure", name, err, free(), c.refused)
		}
	}
}
