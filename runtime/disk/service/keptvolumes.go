package service

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"github.com/troupe-sh/troupe/internal/hostfs"
	"github.com/troupe-sh/troupe/internal/volumetar"
	"github.com/troupe-sh/troupe/messages/volumedata"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/disk/archive"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
	"github.com/troupe-sh/troupe/runtime/host"
)

// KeptVolumes implements [volumedata.KeptVolumesServer]. It reads the VOLUMEs that are stored with a pod.
type KeptVolumes struct {
	volumedata.UnimplementedKeptVolumesServer
	// Find returns the VOLUMEs of a container. A sandbox's ID is the UID of its pod.
	Find func(ctx context.Context, sandbox, name string) (container.KeptVolumes, error)
}

// ListKeptVolumes implements [volumedata.KeptVolumesServer].
func (k KeptVolumes) ListKeptVolumes(ctx context.Context, c *volumedata.PodContainer) (*volumedata.KeptVolumeList, error) {
	kept, err := k.Find(ctx, c.Uid, c.Name)
	if err != nil {
		return nil, err
	}
	list := &volumedata.KeptVolumeList{}
	for _, m := range kept.Volumes {
		volume, err := measureKeptVolume(ctx, m, kept.MountPoints)
		if err != nil {
			return nil, fmt.Errorf("VOLUME %q: %w", m.ContainerPath, err)
		}
		list.Volumes = append(list.Volumes, volume)
	}
	return list, nil
}

func measureKeptVolume(ctx context.Context, m container.Mount, mountPoints []string) (*volumedata.KeptVolume, error) {
	t, err := tree.Open(m.HostPath)
	if err != nil {
		return nil, err
	}
	defer t.Close()
	volume := &volumedata.KeptVolume{Path: m.ContainerPath}
	err = t.Walk(ctx, scratchBeside(m), func(e tree.Entry) error {
		volume.Entries++
		if e.HasContent() {
			volume.Bytes += e.Size
		}
		if e.Type() != unix.S_IFDIR && !slices.Contains(mountPoints, path.Join(m.ContainerPath, e.Path)) {
			volume.HasFiles = true
		}
		return nil
	})
	return volume, err
}

func scratchBeside(m container.Mount) tree.Scratch {
	return tree.Scratch{Dir: filepath.Dir(m.HostPath)}
}

// ExportKeptVolume implements [volumedata.KeptVolumesServer].
func (k KeptVolumes) ExportKeptVolume(name *volumedata.KeptVolumeName, stream grpc.ServerStreamingServer[volumedata.ExportPart]) error {
	ctx := stream.Context()
	before, err := k.findStopped(ctx, name.Container)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(before.Volumes, func(m container.Mount) bool { return m.ContainerPath == name.Path })
	if i < 0 {
		return errors.New("the container keeps no such VOLUME")
	}
	volume := before.Volumes[i]
	content, err := measureKeptVolume(ctx, volume, nil)
	if err != nil {
		return err
	}
	t, err := tree.Open(volume.HostPath)
	if err != nil {
		return err
	}
	defer t.Close()
	guard := &evictionGuard{out: download{stream}, dir: volume.HostPath, remaining: content.Bytes}
	out := bufio.NewWriterSize(guard, volumedata.PartSize)
	if err := archive.Write(ctx, out, t, scratchBeside(volume), &volumetar.Warnings{}); err != nil {
		return err
	}
	after, err := k.findStopped(ctx, name.Container)
	if err != nil {
		return err
	}
	if after.Latest.ID != before.Latest.ID {
		return errors.New("the container was started or deleted during the copy")
	}
	return out.Flush()
}

// evictionGuard fails an export if the rest of the copy would bring this node close to disk pressure. An import stops
// only under pressure, which could evict the pod that has the only complete data.
type evictionGuard struct {
	out       io.Writer
	dir       string
	remaining int64 // bytes
}

// Write implements [io.Writer].
func (g *evictionGuard) Write(data []byte) (int, error) {
	free, total, err := hostfs.Space(g.dir)
	if err != nil {
		return 0, fmt.Errorf("check the free disk space: %w", err)
	}
	available := free - host.StorageLow(total)
	if missing := g.remaining - available; missing > 0 {
		return 0, fmt.Errorf("%w for a copy without the risk of an eviction: free %dMi on the node's disk", tree.ErrNoRoom, missing>>20+1)
	}
	g.remaining = max(0, g.remaining-int64(len(data)))
	return g.out.Write(data)
}

func (k KeptVolumes) findStopped(ctx context.Context, c *volumedata.PodContainer) (container.KeptVolumes, error) {
	kept, err := k.Find(ctx, c.GetUid(), c.GetName())
	if err == nil && kept.Latest.State == container.Running {
		return kept, errors.New("the container is running, so a copy would not be consistent: stop it first")
	}
	return kept, err
}
