package ctrd

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"strings"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/opencontainers/runtime-spec/specs-go"
	"github.com/opencontainers/selinux/go-selinux"
	"github.com/opencontainers/selinux/go-selinux/label"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
)

// hostLabels completes SELinux options from the host's policy. Without SELinux both labels are empty.
func hostLabels(options []string) (process, files string, err error) {
	process, files, err = label.InitLabels(options)
	selinux.ReleaseLabel(process) // the level is the pod's, not one for the library to allocate
	return process, files, err
}

// setSELinux labels a container that has SELinux options. Others keep the runtime's own domain.
func setSELinux(s *specs.Spec, spec container.Spec, labels func(options []string) (process, files string, err error)) (err error) {
	o := spec.Security.SELinux
	if o == (container.SELinux{}) || spec.Security.Privileged {
		return nil
	}
	var options []string
	for _, option := range []string{"user:" + o.User, "role:" + o.Role, "type:" + o.Type, "level:" + cmp.Or(o.Level, podLevel(spec.Sandbox))} {
		if !strings.HasSuffix(option, ":") { // omits the parts that are not set
			options = append(options, option)
		}
	}
	if s.Process.SelinuxLabel, s.Linux.MountLabel, err = labels(options); err != nil {
		return fmt.Errorf("seLinuxOptions %v: %w: %w", options, err, container.ErrInvalid)
	}
	return nil
}

// podLevel returns an MCS level with two distinct categories. They are derived from the sandbox's ID, so that
// all containers of a pod can use its volumes, also after the agent has restarted.
func podLevel(sandbox string) string {
	const categories = 1024
	h := fnv.New32a()
	h.Write([]byte(sandbox))
	a := h.Sum32() % categories
	distance := 1 + (h.Sum32()/categories)%(categories-1) // from 1 to categories-1, so b differs from a
	b := (a + distance) % categories
	return fmt.Sprintf("s0:c%d,c%d", min(a, b), max(a, b))
}

// relabeled lists the paths that get the container's mount label: the pod's own files, as
// opposed to those that it shares with the host, and the mounts that ask for it.
func (p *plan) relabeled(dataDir, runDir string) (paths []string) {
	for _, path := range []string{p.paths.Shm, p.paths.Hosts, p.paths.ResolvConf, p.paths.Hostname, p.messageFile, p.volumesDir} {
		if strings.HasPrefix(path, dataDir+"/") || strings.HasPrefix(path, runDir+"/") {
			paths = append(paths, path)
		}
	}
	for _, m := range p.Mounts {
		if m.Relabel {
			paths = append(paths, m.HostPath)
		}
	}
	return paths
}

func (r *Runtime) relabel(p *plan, mountLabel string) error {
	if mountLabel == "" {
		return nil
	}
	for _, path := range p.relabeled(r.config.DataDir, r.config.RunDir) {
		const shared = false // keeps the pod's MCS level, so that other pods cannot use the files
		if err := label.Relabel(path, mountLabel, shared); err != nil && !errors.Is(err, unix.ENOTSUP) && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("set the SELinux label of %s: %w", path, err)
		}
	}
	return nil
}

// withMountLabel adds the SELinux context option to the mounts of a rootfs.
func withMountLabel(root []mount.Mount, mountLabel string) []mount.Mount {
	if mountLabel != "" {
		for i := range root {
			root[i].Options = append(root[i].Options, label.FormatMountLabel("", mountLabel))
		}
	}
	return root
}
