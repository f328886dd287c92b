package diskusage

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/troupe-sh/troupe/runtime/disk"
)

// volumesTimeout bounds a measurement, because evictions wait for it.
const volumesTimeout = 3 * time.Second

// OfVolumes returns a function that measures what the built-in volumes and hostPaths take of the data directory's
// disk. It fails if they have too many files to count in time, or if one is on a mount that hangs.
func OfVolumes(dataDir string, hostPaths func() []string) func(context.Context) (bytes, inodes int64, err error) {
	var running singleflight.Group
	return func(ctx context.Context) (int64, int64, error) {
		ctx, cancel := context.WithTimeout(ctx, volumesTimeout)
		defer cancel()
		done := running.DoChan("", func() (any, error) {
			usage := survey{dir: dataDir}.measure(ctx, Volume, volumeDirs(dataDir, hostPaths())...)
			return usage, ctx.Err()
		})
		select {
		case result := <-done:
			usage := result.Val.(Consumer)
			return usage.Bytes, usage.Inodes, result.Err
		case <-ctx.Done():
			return 0, 0, ctx.Err()
		}
	}
}

// volumeDirs omits the host paths that would count a file twice, or count the pods' own files.
func volumeDirs(dataDir string, hostPaths []string) []string {
	dirs := []string{disk.Dir(dataDir)}
	for _, path := range slices.Sorted(slices.Values(hostPaths)) {
		counted := slices.ContainsFunc(dirs, func(dir string) bool { return contains(dir, path) })
		if !counted && !contains(path, dataDir) && !contains(dataDir, path) {
			dirs = append(dirs, path)
		}
	}
	return dirs
}

func contains(dir, path string) bool {
	relative, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(relative)
}
