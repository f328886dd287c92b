// Package hostpaths decides which directories and files of a Compose project are backed up together. It runs on the
// project's node, and resolves symbolic links there, because the node follows none during a backup.
package hostpaths

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// Project is what a Compose project uses of its node.
type Project struct {
	ID        string
	Directory string
	Schedule  string   // of the top-level x-troupe
	Sources   []string // its Compose files, and the env files for their variables
	Inputs    []string // the other files that it reads, which count only inside Directory
	Mounts    []convert.HostMount

	MountPoints []string // of the host
	AgentData   string   // the node's data directory
}

// Entry is a directory, or a group of files, with backups of its own.
type Entry struct {
	persistent.HostPath
	Name     string // see [persistent.HostPathName]
	Schedule string // empty if the project specifies none
}

type planner struct {
	Project
	resolvedDirectory string
	directories       []*Entry          // each before those below it
	fileGroups        map[string]*Entry // by their directory
	warnings          []string
}

// source is a host path, with the settings of all its mounts.
type source struct {
	names          []string // as pods name it
	own, inherited string
}

// Plan returns a project's entries, and warnings about data that they lack.
func Plan(project Project) (entries []*Entry, warnings []string) {
	p := &planner{Project: project, resolvedDirectory: resolve(project.Directory), fileGroups: map[string]*Entry{}}
	sources := map[string]source{} // by resolved path
	for _, m := range project.Mounts {
		s := sources[resolve(m.Source)]
		sources[resolve(m.Source)] = source{append(s.names, m.Source), merge(s.own, m.Own), merge(s.inherited, m.Inherited)}
	}
	for _, path := range slices.Sorted(maps.Keys(sources)) { // a directory precedes its contents
		p.addMount(path, sources[path])
	}
	for _, file := range slices.Concat(project.Sources, project.Inputs) {
		p.addProjectFile(file)
	}
	for _, m := range project.Mounts {
		p.addLink(m.Source)
	}
	for _, directory := range p.directories {
		p.checkMountPoints(directory)
	}
	entries = p.directories
	for _, directory := range slices.Sorted(maps.Keys(p.fileGroups)) {
		if group := p.fileGroups[directory]; len(group.Files) > 0 {
			entries = append(entries, group)
		}
	}
	for _, e := range entries {
		for _, list := range []*[]string{&e.Files, &e.Except, &e.Mounts} {
			slices.Sort(*list)
			*list = slices.Compact(*list)
		}
	}
	return entries, p.warnings
}

// merge returns the schedule of a path for which two mounts specify a and b. A backup takes precedence over "never".
func merge(a, b string) string {
	if a == volumepolicy.Never {
		return cmp.Or(b, a)
	}
	return cmp.Or(a, b)
}

// resolve follows the symbolic links in as much of path as exists.
func resolve(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(resolve(parent), filepath.Base(path))
	}
	return path
}

func relative(directory, path string) string {
	below, _ := filepath.Rel(directory, path) // both are absolute
	return below
}

func (p *planner) isInside(resolved string) bool {
	return persistent.PathContains(p.resolvedDirectory, resolved) && (p.resolvedDirectory != "/" || filepath.Dir(resolved) == "/")
}

func (p *planner) newEntry(kind, directory string) *Entry {
	e := &Entry{HostPath: persistent.HostPath{Project: p.ID, Base: "/", Path: relative("/", directory)}}
	key := directory
	if p.isInside(directory) { // its name stays if the project moves
		e.Base, e.Path = p.Directory, relative(p.resolvedDirectory, directory)
		key = e.Path
	}
	hash := sha256.Sum256([]byte(key))
	e.Name = persistent.HostPathName(p.ID, fmt.Sprintf("%s-%x", kind, hash[:4]))
	return e
}

func (p *planner) rootOf(e *Entry) string { return resolve(e.Root()) }

// enclosing returns the innermost directory entry that contains path, or nil.
func (p *planner) enclosing(path string) *Entry {
	for _, e := range slices.Backward(p.directories) {
		if persistent.PathContains(p.rootOf(e), path) {
			return e
		}
	}
	return nil
}

// takesIn reports whether path can be part of the backups of outer, which can be nil. A database's directory and a
// mount below it are then captured at one moment. The project's own directory takes in nothing, because it often
// contains a repository.
func (p *planner) takesIn(outer *Entry, path string) bool {
	if outer == nil || outer.Schedule == volumepolicy.Never || outer.HoldsAgentData || p.rootOf(outer) == p.resolvedDirectory {
		return false
	}
	return !slices.ContainsFunc(p.MountPoints, func(point string) bool {
		return point != p.rootOf(outer) && persistent.PathContains(p.rootOf(outer), point) && persistent.PathContains(point, path)
	})
}

func (p *planner) addMount(path string, s source) {
	info, err := os.Stat(path) // after an error, it is a directory that the node will create, or that only root can see
	isFile := err == nil && info.Mode().IsRegular()
	isSpecial := err == nil && !isFile && !info.IsDir()
	outer := p.enclosing(path)
	schedule := s.own
	if p.isInside(path) {
		schedule = cmp.Or(s.own, s.inherited)
	}
	switch differs := schedule != "" && outer != nil && schedule != outer.Schedule; {
	case isSpecial:
		return
	case p.takesIn(outer, path) && !differs:
		outer.Mounts = append(outer.Mounts, s.names...)
		return
	case !p.isInside(path) && s.own == "":
		return
	case isFile:
		p.addMountedFile(path, s.names, schedule)
	default:
		e := p.newEntry(convert.Name(filepath.Base(path)), path)
		e.Mounts, e.Schedule, e.Requested = s.names, cmp.Or(schedule, p.Schedule), s.own != "" && s.own != volumepolicy.Never
		e.HoldsAgentData = p.AgentData != "" && persistent.PathContains(path, p.AgentData)
		p.directories = append(p.directories, e)
	}
	if outer != nil && (!isFile || schedule == volumepolicy.Never) {
		outer.Except = append(outer.Except, relative(p.rootOf(outer), path))
	}
}

// groupOf returns the entry for a file, and the file's path in it.
func (p *planner) groupOf(file string) (*Entry, string) {
	directory := filepath.Dir(file)
	if p.isInside(file) {
		directory = p.resolvedDirectory
	}
	if p.fileGroups[directory] == nil {
		p.fileGroups[directory] = p.newEntry("project.files", directory)
		p.fileGroups[directory].Schedule = p.Schedule
	}
	return p.fileGroups[directory], relative(directory, file)
}

func (p *planner) addMountedFile(file string, names []string, schedule string) {
	group, name := p.groupOf(file)
	if schedule == volumepolicy.Never && group.Schedule != volumepolicy.Never {
		group.Except = append(group.Except, name)
		return
	}
	group.Files, group.Mounts = append(group.Files, name), append(group.Mounts, names...)
	group.Schedule = merge(group.Schedule, schedule)
}

func (p *planner) addFile(file string) {
	if !p.takesIn(p.enclosing(file), file) {
		group, name := p.groupOf(file)
		group.Files = append(group.Files, name)
	}
}

func (p *planner) addProjectFile(file string) {
	p.addLink(file)
	switch resolved := resolve(file); {
	case p.isInside(resolved):
		p.addFile(resolved)
	case persistent.PathContains(p.Directory, file):
		p.warnings = append(p.warnings, fmt.Sprintf("%s is not backed up, because a symbolic link leads out of the project's directory", file))
	case slices.Contains(p.Sources, file):
		p.addFile(resolved)
	}
}

// addLink adds the first symbolic link on the way from the project's directory to path, which needs it after a restore.
func (p *planner) addLink(path string) {
	link := ""
	for ; path != p.Directory && persistent.PathContains(p.Directory, path); path = filepath.Dir(path) {
		if _, err := os.Readlink(path); err == nil {
			link = path
		}
	}
	if link != "" {
		p.addFile(filepath.Join(p.resolvedDirectory, relative(p.Directory, link)))
	}
}

// checkMountPoints warns of the other file systems in a directory, which a backup does not enter.
func (p *planner) checkMountPoints(e *Entry) {
	if e.Schedule == volumepolicy.Never || e.HoldsAgentData {
		return
	}
	for _, point := range p.MountPoints {
		if point != p.rootOf(e) && p.enclosing(point) == e {
			p.warnings = append(p.warnings, fmt.Sprintf("the backups of %s lack %s, which is another file system: give it a bind mount of its own", e.Root(), point))
			return
		}
	}
}
