package teardown

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	containerd "github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
)

// namespaceCleanups empty a containerd namespace. Each removes references to what the later ones delete.
var namespaceCleanups = []func(context.Context, *containerd.Client) error{
	removeContainers,
	removeRoots,
	removeLeases,
	removeImages,
	removeSnapshots,
	removeContent,
}

// removeNamespace empties and deletes the agent's namespace in a shared containerd. A private
// containerd's data is removed with the agent's directories.
func (r *removal) removeNamespace(ctx context.Context) error {
	if r.Settings.PrivateContainerd {
		return nil
	}
	if other := r.Dirs.NamespaceSharedWith(); other != "" {
		if r.Warnings != nil {
			fmt.Fprintf(r.Warnings, "warning: the images are kept, because the data directory %s also uses them\n", other)
		}
		return nil
	}
	return r.withContainerd(ctx, func(ctx context.Context, c *containerd.Client) error {
		for _, remove := range namespaceCleanups {
			if err := remove(ctx, c); err != nil {
				return err
			}
		}
		name := r.Settings.ContainerdNamespace
		if err := c.NamespaceService().Delete(ctx, name); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("remove containerd namespace %s: %w", name, err)
		}
		return r.removeTaskDirs(ctx, c)
	})
}

// tasksDir exists in containerd's root and state directories. It has a subdirectory for each namespace
// that ever had a task, which containerd never removes.
const tasksDir = "io.containerd.runtime.v2.task"

// removeTaskDirs removes the task directories of the agent's namespace, including the files that
// containerd leaks when a shim exits during a shutdown request.
func (r *removal) removeTaskDirs(ctx context.Context, c *containerd.Client) error {
	stores, err := c.IntrospectionService().Plugins(ctx, "type==io.containerd.content.v1")
	if err != nil {
		return fmt.Errorf("find containerd's directory: %w", err)
	}
	dirs := []string{filepath.Dir(r.Settings.Containerd)} // the state directory contains the socket
	for _, p := range stores.Plugins {
		if root := p.Exports["root"]; filepath.IsAbs(root) {
			dirs = append(dirs, filepath.Dir(root))
		}
	}
	for _, dir := range dirs {
		dir = filepath.Join(dir, tasksDir, r.Settings.ContainerdNamespace)
		if err := removeMounted(dir); err != nil {
			return err
		}
	}
	return nil
}

func removeContainers(ctx context.Context, c *containerd.Client) error {
	all, err := c.Containers(ctx)
	if err != nil {
		return fmt.Errorf("list containers: %w", err)
	}
	for _, ctr := range all {
		if err := ctr.Delete(ctx, containerd.WithSnapshotCleanup); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("remove container %s: %w", ctr.ID(), err)
		}
	}
	return nil
}

// removeRoots removes the snapshots that are garbage collection roots. Otherwise their parent layers
// would outlast the images, and be recorded as having children forever.
func removeRoots(ctx context.Context, c *containerd.Client) error {
	return removeSnapshotsWith(ctx, c, `labels."containerd.io/gc.root"`)
}

func removeLeases(ctx context.Context, c *containerd.Client) error {
	allLeases, err := c.LeasesService().List(ctx)
	if err != nil {
		return fmt.Errorf("list leases: %w", err)
	}
	for _, l := range allLeases {
		if err := c.LeasesService().Delete(ctx, l, leases.SynchronousDelete); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("remove lease %s: %w", l.ID, err)
		}
	}
	return nil
}

func removeImages(ctx context.Context, c *containerd.Client) error {
	present, err := c.ImageService().List(ctx)
	if err != nil {
		return fmt.Errorf("list images: %w", err)
	}
	for i, image := range present {
		var opts []images.DeleteOpt
		if i == len(present)-1 {
			opts = append(opts, images.SynchronousDelete()) // waits until its layers are gone too
		}
		if err := c.ImageService().Delete(ctx, image.Name, opts...); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("remove image %s: %w", image.Name, err)
		}
	}
	return nil
}

// removeSnapshots removes the snapshots that remain after the containers and images are gone.
func removeSnapshots(ctx context.Context, c *containerd.Client) error {
	return removeSnapshotsWith(ctx, c)
}

func removeSnapshotsWith(ctx context.Context, c *containerd.Client, filters ...string) error {
	plugins, err := c.IntrospectionService().Plugins(ctx, `type==io.containerd.snapshotter.v1`)
	if err != nil {
		return fmt.Errorf("list snapshotters: %w", err)
	}
	for _, p := range plugins.Plugins {
		if p.InitErr != nil {
			continue
		}
		if err := removeSnapshotsOf(ctx, c.SnapshotService(p.ID), filters); err != nil {
			return err
		}
	}
	return nil
}

// removeSnapshotsOf removes children before their parents.
func removeSnapshotsOf(ctx context.Context, s snapshots.Snapshotter, filters []string) error {
	for {
		var names []string
		err := s.Walk(ctx, func(_ context.Context, i snapshots.Info) error {
			names = append(names, i.Name)
			return nil
		}, filters...)
		if err != nil || len(names) == 0 {
			if errdefs.IsNotFound(err) {
				return nil
			}
			return err
		}
		removed := 0
		var last error
		for _, n := range names {
			if err := s.Remove(ctx, n); err == nil || errdefs.IsNotFound(err) {
				removed++
			} else {
				last = err // its children must be removed first
			}
		}
		if removed == 0 {
			return fmt.Errorf("remove snapshots %s: %w", strings.Join(names, ", "), last)
		}
	}
}

func removeContent(ctx context.Context, c *containerd.Client) error {
	store := c.ContentStore()
	var digests []digest.Digest
	err := store.Walk(ctx, func(i content.Info) error {
		digests = append(digests, i.Digest)
		return nil
	})
	if err != nil {
		return fmt.Errorf("list content: %w", err)
	}
	for _, d := range digests {
		if err := store.Delete(ctx, d); err != nil && !errdefs.IsNotFound(err) {
			return fmt.Errorf("remove content %s: %w", d, err)
		}
	}
	return nil
}
