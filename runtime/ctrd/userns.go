package ctrd

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/containerd/api/types/runc/options"
	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/typeurl/v2"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/sandbox"
)

// A container in a user namespace sees its image and volumes through ID-mapped mounts, so
// that their files keep their owners on disk. containerd 1.6 and runc 1.1 cannot create such
// mounts. The agent stages them in RUN/idmapped/<id> while the task is created, and the
// specification and the root's mounts refer to the staged paths.

func (r *Runtime) stagingDir(id string) string { return filepath.Join(r.config.RunDir, "idmapped", id) }

// userNamespaceRuntime returns the runtime for a container whose root user maps to rootHostUID. It is always
// containerd's shim, which makes that user the owner of the standard streams' pipes.
func (r *Runtime) userNamespaceRuntime(handler string, rootHostUID uint32) (containers.RuntimeInfo, error) {
	program := r.config.Runtimes[handler]
	if program != "" && !filepath.IsAbs(program) {
		return containers.RuntimeInfo{}, fmt.Errorf("runtime class handler %q: %w: hostUsers: false needs runc or a runc-compatible runtime", handler, container.ErrInvalid)
	}
	o, err := typeurl.MarshalAny(&options.Options{BinaryName: program, IoUid: rootHostUID, IoGid: rootHostUID})
	return containers.RuntimeInfo{Name: defaultRuntime, Options: o}, err
}

// userNamespace has the container join its pod's user namespace, if there is one.
func (in *specInput) userNamespace(s *specs.Spec) {
	if in.rootHostUID == 0 {
		return
	}
	ids := []specs.LinuxIDMapping{{HostID: in.rootHostUID, Size: sandbox.IDsPerPod}}
	s.Linux.UIDMappings, s.Linux.GIDMappings = ids, ids
	s.Linux.Namespaces = append(s.Linux.Namespaces, specs.LinuxNamespace{Type: specs.UserNamespace, Path: in.paths.User})
	s.Linux.Sysctl = sandbox.ContainerSysctls(in.sandboxSpec)
}

// redirectBinds returns mounts with the bind mounts' sources in the staging directory, and
// records the real sources for stageIDMappedMounts.
func (r *Runtime) redirectBinds(p *plan, mounts []specs.Mount) ([]specs.Mount, error) {
	mounts = slices.Clone(mounts)
	var sources []string
	for i, m := range mounts {
		if m.Type == "bind" {
			mounts[i].Source = filepath.Join(r.stagingDir(p.ID), strconv.Itoa(len(sources)))
			sources = append(sources, m.Source)
		}
	}
	raw, err := json.Marshal(sources)
	if err != nil {
		return nil, err
	}
	return mounts, os.WriteFile(p.dir.binds(), raw, 0o600)
}

// stageIDMappedMounts creates the ID-mapped mounts of a container, and returns its rootfs mounts rewritten to
// use them. The caller must call unstageIDMappedMounts, also after an error.
func (r *Runtime) stageIDMappedMounts(id string, cached *cachedContainer, root []mount.Mount) ([]mount.Mount, error) {
	sandboxSpec, _, err := r.sandboxes.Spec(cached.sandbox)
	if err != nil {
		return nil, err
	}
	raw, err := os.ReadFile(r.stateDir(cached.sandbox, id).binds())
	if err != nil {
		return nil, err
	}
	var sources []string
	if err := json.Unmarshal(raw, &sources); err != nil {
		return nil, err
	}
	dir := r.stagingDir(id)
	owner := int(cached.rootHostUID)
	// sources[i] is mounted at dir/i. The bind mounts come first, and the rootfs layers are appended.
	add := func(source string) string {
		sources = append(sources, source)
		return filepath.Join(dir, strconv.Itoa(len(sources)-1))
	}
	for i, m := range root {
		if m.Type == "bind" {
			root[i].Source = add(m.Source)
		}
		for j, option := range m.Options {
			switch key, value, _ := strings.Cut(option, "="); key {
			case "lowerdir":
				layers := strings.Split(value, ":")
				for n := range layers {
					layers[n] = add(layers[n])
				}
				m.Options[j] = key + "=" + strings.Join(layers, ":")
			case "upperdir":
				err = os.Chown(value, owner, owner)
			}
		}
	}
	// Start with an empty staging directory that, besides root, only the pod's root group can enter.
	err = errors.Join(
		err,
		r.unstageIDMappedMounts(id),
		os.MkdirAll(filepath.Dir(dir), 0o711),
		os.Mkdir(dir, 0o710),
		os.Chown(dir, 0, owner),
	)
	if err != nil {
		return nil, err
	}
	userNS, err := os.Open(r.sandboxes.Paths(sandboxSpec).User)
	if err != nil {
		return nil, err
	}
	defer userNS.Close()
	for i, source := range sources {
		if err := mountIDMapped(source, filepath.Join(dir, strconv.Itoa(i)), userNS); err != nil {
			return nil, fmt.Errorf("mount %s with the pod's user IDs: %w: hostUsers: false needs Linux 6.3 and file systems that support ID-mapped mounts", source, err)
		}
	}
	return root, nil
}

func mountIDMapped(source, target string, userNS *os.File) error {
	tree, err := unix.OpenTree(unix.AT_FDCWD, source, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_RECURSIVE)
	if err != nil {
		return err
	}
	defer unix.Close(tree)
	// As a slave, so that unmounting the copy cannot unmount anything below source.
	attr := unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP, Userns_fd: uint64(userNS.Fd()), Propagation: unix.MS_SLAVE}
	var st unix.Stat_t
	if err := errors.Join(unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE, &attr), unix.Fstat(tree, &st)); err != nil {
		return err
	}
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		err = os.Mkdir(target, 0o700)
	} else {
		err = touch(target, 0o600)
	}
	if err != nil {
		return err
	}
	return unix.MoveMount(tree, "", unix.AT_FDCWD, target, unix.MOVE_MOUNT_F_EMPTY_PATH)
}

// unstageIDMappedMounts removes a container's staged mounts; its task has copies of its own. It never
// deletes recursively, because the mounts show the pod's volumes.
func (r *Runtime) unstageIDMappedMounts(id string) error {
	dir := r.stagingDir(id)
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		// Private first, or the unmount would propagate to the container. It fails where nothing is mounted.
		if unix.Mount("", path, "", unix.MS_REC|unix.MS_PRIVATE, "") == nil {
			err = errors.Join(err, unix.Unmount(path, unix.MNT_DETACH))
		}
		err = errors.Join(err, os.Remove(path))
	}
	return errors.Join(err, os.Remove(dir))
}
