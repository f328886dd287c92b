// Package diskusage finds what takes the space and the inodes of a node's disks.
package diskusage

import (
	"cmp"
	"context"
	"maps"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/poddir"
)

// Kind is a kind of data.
type Kind int

// The kinds of data.
const (
	Other  Kind = iota // whatever no other kind accounts for
	Volume             // one disk of package disk
	Pod                // one pod's writable layers and emptyDir volumes
	Images
	Logs
	Journal
	SetAsideJournals // damaged or replaced files of the journal
	History
	Snapshots // of the cluster state
)

// Consumer is data that takes space on the host.
type Consumer struct {
	Kind          Kind
	Bytes, Inodes int64
	Disk          disk.Record // of a Volume
	Pod           api.Key     // of a Pod
}

// ByInodes returns a sorted copy of consumers, most inodes first.
func ByInodes(consumers []Consumer) []Consumer {
	return slices.SortedStableFunc(slices.Values(consumers), func(a, b Consumer) int { return cmp.Compare(b.Inodes, a.Inodes) })
}

// Runtime measures containers and locates images. runtime/ctrd implements it.
type Runtime interface {
	Containers(ctx context.Context) ([]container.Container, error)
	LayerUsage(ctx context.Context, id string) (bytes, inodes int64, err error)
	RootDir(ctx context.Context) (string, error)
}

// survey is one measurement of the file system that holds dir.
type survey struct {
	dir     string
	dataDir string
	runtime Runtime
	fs      unix.Statfs_t
}

// consumers returns all consumers, largest first. What cannot be measured counts as Other.
func (s survey) consumers(ctx context.Context) []Consumer {
	setAsideDirs, _ := filepath.Glob(s.path("journal/set-aside-*")) // without a match, they count as the journal
	setAside := s.measure(ctx, SetAsideJournals, setAsideDirs...)
	journal := s.measure(ctx, Journal, s.path("journal"))
	journal.add(-setAside.Bytes, -setAside.Inodes)
	all := append(s.imagesAndPods(ctx), journal, setAside,
		s.measure(ctx, Logs, s.path("logs"), s.path("audit")),
		s.measure(ctx, History, s.path("history")),
		s.measure(ctx, Snapshots, s.path("snapshots")),
	)
	records, _ := disk.Records(disk.Dir(s.dataDir)) // an unreadable record still has its ID
	for _, record := range records {
		volume := s.measure(ctx, Volume, filepath.Join(disk.Dir(s.dataDir), record.ID))
		volume.Disk = record
		all = append(all, volume)
	}
	other := Consumer{Kind: Other, Bytes: int64(s.fs.Blocks-s.fs.Bfree) * s.fs.Bsize, Inodes: int64(s.fs.Files - s.fs.Ffree)}
	for _, c := range all {
		other.add(-c.Bytes, -c.Inodes)
	}
	all = slices.DeleteFunc(append(all, other), func(c Consumer) bool { return c.Bytes == 0 })
	slices.SortStableFunc(all, func(a, b Consumer) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return all
}

func (c *Consumer) add(bytes, inodes int64) {
	c.Bytes = max(c.Bytes+bytes, 0)
	c.Inodes = max(c.Inodes+inodes, 0)
}

// imagesAndPods measures the runtime's directory, and attributes the writable layers in it to their pods.
func (s survey) imagesAndPods(ctx context.Context) []Consumer {
	root, rootErr := s.runtime.RootDir(ctx)
	containers, listErr := s.runtime.Containers(ctx)
	if rootErr != nil || listErr != nil {
		return nil
	}
	images := s.measure(ctx, Images, root)
	layersOnDisk := s.isOnDisk(root)
	pods := map[string]Consumer{} // by UID
	for _, c := range containers {
		if c.Pod.UID == "" {
			continue
		}
		pod, measured := pods[c.Pod.UID]
		if !measured {
			pod = s.measure(ctx, Pod, filepath.Join(s.path("pods"), c.Pod.UID))
			pod.Pod = api.Key{Resource: "pods", Namespace: c.Pod.Namespace, Name: c.Pod.Name}
		}
		if layersOnDisk {
			bytes, inodes, _ := s.runtime.LayerUsage(ctx, c.ID) // the container may be gone
			pod.add(bytes, inodes)
			images.add(-bytes, -inodes)
		}
		pods[c.Pod.UID] = pod
	}
	return append(slices.Collect(maps.Values(pods)), images)
}

func (s survey) path(name string) string { return filepath.Join(s.dataDir, name) }

func (s survey) measure(ctx context.Context, kind Kind, dirs ...string) Consumer {
	c := Consumer{Kind: kind}
	for _, dir := range dirs {
		if dir, err := filepath.EvalSymlinks(dir); err == nil && s.isOnDisk(dir) {
			bytes, inodes, _ := poddir.Measure(ctx, dir) // the readable files still count
			c.add(bytes, inodes)
		}
	}
	return c
}

// isOnDisk compares sizes except on ext4 and XFS, because Btrfs subvolumes and ZFS datasets share their space but not their IDs.
func (s survey) isOnDisk(dir string) bool {
	var data, other unix.Statfs_t
	if unix.Statfs(s.dir, &data) != nil || unix.Statfs(dir, &other) != nil {
		return false
	}
	if data.Type == unix.EXT4_SUPER_MAGIC || data.Type == unix.XFS_SUPER_MAGIC {
		return other.Fsid == data.Fsid
	}
	return other.Type == data.Type && (other.Blocks == data.Blocks || other.Bavail == data.Bavail)
}
