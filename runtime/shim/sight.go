package shim

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/runtime/shim/view"
)

// viewSpec lists the host paths that runc needs for a container.
type viewSpec struct {
	blank string   // see [view.In]; if empty, runc sees all host mounts
	own   []string // its bundle and root
	paths []string // namespaces and mount sources, needed only at the start
}

// viewSpec returns the container's view. It is the zero value, which means no view, with hooks, a seccomp
// agent or mount propagation.
func (c config) viewSpec(b bundle) viewSpec {
	s := viewSpec{blank: c.Annotations[view.Annotation], own: []string{string(b)}}
	for _, hooks := range c.Hooks {
		if len(hooks) > 0 {
			return viewSpec{}
		}
	}
	if c.Linux.RootfsPropagation != "" || c.Linux.Seccomp.ListenerPath != "" {
		return viewSpec{}
	}
	if filepath.IsAbs(c.Root.Path) {
		s.own = append(s.own, c.Root.Path)
	}
	for _, m := range c.Mounts {
		switch {
		case slices.ContainsFunc(m.Options, func(o string) bool { return strings.HasSuffix(o, "shared") || strings.HasSuffix(o, "slave") }):
			return viewSpec{}
		case m.Type == "bind" || slices.Contains(m.Options, "bind") || slices.Contains(m.Options, "rbind"):
			s.paths = append(s.paths, m.Source)
		case !slices.Contains([]string{"cgroup", "devpts", "mqueue", "proc", "sysfs", "tmpfs"}, m.Type): // it may name paths anywhere
			return viewSpec{}
		}
	}
	for _, ns := range c.Linux.Namespaces {
		if ns.Path != "" {
			s.paths = append(s.paths, ns.Path)
		}
	}
	return s
}
