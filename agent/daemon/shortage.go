package daemon

import (
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/apiserver/imageresolver"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/runtime/host"
)

// measureShortage compares the free space with the thresholds of disk pressure and of the journal. It reports no
// shortage for a directory that it cannot read, such as the journal's on a worker node.
func measureShortage(dataDir string) (shortage imageresolver.Shortage) {
	var fs unix.Statfs_t
	if unix.Statfs(dataDir, &fs) == nil {
		lowSpace := int64(fs.Bavail)*fs.Bsize < host.StorageLeast(int64(fs.Blocks)*fs.Bsize)
		shortage.Pods = lowSpace || int64(fs.Ffree) < host.InodesLeast(int64(fs.Files))
	}
	if unix.Statfs(filepath.Join(dataDir, datadir.JournalDir), &fs) == nil {
		blockSize := uint64(fs.Bsize)
		shortage.Journal = fs.Bavail*blockSize < raftlog.DefaultRoom().Least(fs.Blocks*blockSize)
	}
	return shortage
}
