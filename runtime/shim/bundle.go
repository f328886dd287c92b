package shim

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containerd/containerd/api/types"
	"github.com/containerd/containerd/v2/core/mount"

	"github.com/troupe-sh/troupe/runtime/shim/view"
)

// bundle is the directory that containerd makes for a container, and removes.
type bundle string

func (b bundle) file(name string) string { return filepath.Join(string(b), name) }

// config is what the shim needs of a container's OCI specification.
type config struct {
	Annotations map[string]string
	Root        struct{ Path string }
	Mounts      []struct {
		Type, Source string
		Options      []string
	}
	Hooks map[string][]json.RawMessage
	Linux struct {
		Namespaces        []namespace
		RootfsPropagation string
		Seccomp           struct{ ListenerPath string }
	}
}

type namespace struct{ Type, Path string }

func (b bundle) config() (c config, err error) {
	text, err := os.ReadFile(b.file("config.json"))
	if err == nil {
		err = json.Unmarshal(text, &c)
	}
	if err != nil {
		return c, fmt.Errorf("specification of the container: %w", err)
	}
	return c, nil
}

// ownPIDs tells whether all processes of the container end with its first.
func (c config) ownPIDs() bool { return slices.Contains(c.Linux.Namespaces, namespace{Type: "pid"}) }

// sight is what runc has to see of the machine for a container.
type sight struct {
	blank string   // see [view.In]; empty: everything
	own   []string // its bundle and root
	paths []string // what it joins and mounts, at its start
}

// sight is everything where runc has to do with others (hooks, an agent of seccomp), and where mounts propagate.
func (c config) sight(b bundle) sight {
	s := sight{blank: c.Annotations[view.Annotation], own: []string{string(b)}}
	for _, hooks := range c.Hooks {
		if len(hooks) > 0 {
			return sight{}
		}
	}
	if c.Linux.RootfsPropagation != "" || c.Linux.Seccomp.ListenerPath != "" {
		return sight{}
	}
	if filepath.IsAbs(c.Root.Path) {
		s.own = append(s.own, c.Root.Path)
	}
	for _, m := range c.Mounts {
		switch {
		case slices.ContainsFunc(m.Options, func(o string) bool { return strings.HasSuffix(o, "shared") || strings.HasSuffix(o, "slave") }):
			return sight{}
		case m.Type == "bind" || slices.Contains(m.Options, "bind") || slices.Contains(m.Options, "rbind"):
			s.paths = append(s.paths, m.Source)
		case !slices.Contains([]string{"cgroup", "devpts", "mqueue", "proc", "sysfs", "tmpfs"}, m.Type): // it may name paths anywhere
			return sight{}
		}
	}
	for _, ns := range c.Linux.Namespaces {
		if ns.Path != "" {
			s.paths = append(s.paths, ns.Path)
		}
	}
	return s
}

func (b bundle) mountRoot(mounts []*types.Mount) error {
	if err := os.MkdirAll(b.file("rootfs"), 0o711); err != nil {
		return err
	}
	if err := mount.All(mount.FromProto(mounts), b.file("rootfs")); err != nil {
		return errors.Join(fmt.Errorf("mount the container's root: %w", err), mount.UnmountAll(b.file("rootfs"), 0))
	}
	return nil
}

// remove ends what runs of the container, and leaves nothing of it but the bundle.
func (b bundle) remove(r runc, ended bool) error {
	if err := errors.Join(r.delete(ended), mount.UnmountAll(b.file("rootfs"), 0)); err != nil {
		return err
	}
	_ = os.WriteFile(b.file("removed"), nil, 0o600) // or it is done once more
	return nil
}

func (b bundle) removed() bool {
	_, err := os.Stat(b.file("removed"))
	return err == nil
}
