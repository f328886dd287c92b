package shim

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/runtime/shim/view"
)

// viewSpec lists the host paths that runc needs for a container. runc starts faster in a view: a mount namespace with
// only these paths and the system directories.
type viewSpec struct {
	blankNamespace string   // link to the empty namespace that views are cloned from; if "", runc sees all host mounts
	bundlePaths    []string // its bundle and root
	startPaths     []string // namespaces and mount sources, needed only at the start
}

// viewSpec returns the container's view. It is the zero value, which means no view, with hooks, a seccomp
// agent or mount propagation.
func (c config) viewSpec(b bundle) viewSpec {
	s := viewSpec{blankNamespace: c.Annotations[view.Annotation], bundlePaths: []string{string(b)}}
	for _, hooks := range c.Hooks {
		if len(hooks) > 0 {
			return viewSpec{}
		}
	}
	if c.Linux.RootfsPropagation != "" || c.Linux.Seccomp.ListenerPath != "" {
		return viewSpec{}
	}
	if filepath.IsAbs(c.Root.Path) {
		s.bundlePaths = append(s.bundlePaths, c.Root.Path)
	}
	for _, m := range c.Mounts {
		switch {
		case slices.ContainsFunc(m.Options, func(o string) bool { return strings.HasSuffix(o, "shared") || strings.HasSuffix(o, "slave") }):
			return viewSpec{}
		case m.Type == "bind" || slices.Contains(m.Options, "bind") || slices.Contains(m.Options, "rbind"):
			s.startPaths = append(s.startPaths, m.Source)
		case !slices.Contains([]string{"cgroup", "devpts", "mqueue", "proc", "sysfs", "tmpfs"}, m.Type): // it may name paths anywhere
			return viewSpec{}
		}
	}
	for _, ns := range c.Linux.Namespaces {
		if ns.Path != "" {
			s.startPaths = append(s.startPaths, ns.Path)
		}
	}
	return s
}
