package upgrade

import (
	"bytes"
	"io"
	"testing"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/runtime/host"
)

func TestStagingStopsBeforeDiskPressure(t *testing.T) {
	const disk, release = 10_000_000, 1_000_000
	for name, c := range map[string]struct {
		free      int
		otherDisk bool
		want      codes.Code
	}{
		"enough space":                     {free: 2_300_000},
		"it fits only below the threshold": {free: 1_400_000, want: codes.FailedPrecondition},
		"the programs have another disk":   {free: 1_100_000, otherDisk: true},
	} {
		archive := bytes.NewReader(make([]byte, release))
		free := func() int64 { return int64(c.free - release + archive.Len()) }
		g := &spaceGuard{archive: archive, target: "/usr", dataDir: "/var", statfs: func(dir string, fs *unix.Statfs_t) error {
			*fs = unix.Statfs_t{Bsize: 1, Blocks: disk, Bavail: uint64(free())}
			if c.otherDisk && dir == "/var" {
				fs.Blocks, fs.Bavail = 2*disk, 1
			}
			return nil
		}}
		_, err := io.Copy(io.Discard, g)
		if pressure := !c.otherDisk && free() < host.StorageLeast(disk); pressure || status.Code(err) != c.want {
			t.Errorf("%s: %v, with %d bytes free", name, err, free())
		}
	}
}
