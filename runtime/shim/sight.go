package shim

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/runtime/shim/view"
)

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
