package convert

import (
	"errors"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// mountCopiedDirectory replaces a bind mount with a PVC, into which the directory is imported.
func (s *service) mountCopiedDirectory(m mount) {
	root := s.outermostBind(m.Source)
	othersStayLive := s.options.Node != ""
	if othersStayLive {
		root = s.chosenRoot(m.Source)
	}
	shown := s.displayPath(root)
	name := "bind-" + shown
	if Name(name) != name {
		name = uniqueName("bind/" + shown)
	}
	switch _, err := s.options.Files.Stat(root); {
	case err == nil:
		s.plan.Imports = appendNew(s.plan.Imports, Import{PVC: name, Directory: root})
	case errors.Is(err, fs.ErrNotExist):
		s.warnf("volumes", "%s does not exist here, so nothing is copied into the PVC %q", shown, name)
	default:
		s.failf("volumes", "%v; correct the path or its permissions", err)
	}
	if !s.isWritten(root) {
		s.plan.ReadOnlyCopies = appendNew(s.plan.ReadOnlyCopies, name)
	}
	if propagation(m) != types.PropagationPrivate {
		s.warnf("volumes.bind.propagation", "ignored; %s is copied", shown)
	}
	subPath := strings.TrimPrefix(filepath.ToSlash(m.Source[len(root):]), "/")
	if subPath != "" {
		s.warnf("volumes", "%s is part of the copy of %s; adding or removing the outer mount switches it to another PVC, without the app's changes", s.displayPath(m.Source), shown)
	}
	own := settings{storage: map[string]string{}}
	if subPath == "" { // the mount of a part must not end the backups of the whole
		own.storage[backupKey] = m.ownSchedule()
	}
	s.attachData(m, s.usePVC(s.about("directory", shown), name, own), subPath)
	s.pvcs[name].directory = shown
	s.pvcs[name].chosen = othersStayLive
}

// isWritten reports whether any service, even a disabled one, has a writable mount in directory.
func (c *converter) isWritten(directory string) bool {
	return c.anyService(func(config types.ServiceConfig) bool {
		return slices.ContainsFunc(config.Volumes, func(v types.ServiceVolumeConfig) bool {
			source := c.bindSource(v)
			return source != "" && within(directory, source) && !v.ReadOnly
		})
	})
}

// outermostBind returns the highest mounted directory that contains source. Mounts of ./data and ./data/uploads
// must share a PVC to see the same files. Disabled services count, so that profiles do not change the PVC.
func (c *converter) outermostBind(source string) string {
	for _, config := range c.project.AllServices() {
		for _, volume := range config.Volumes {
			other := c.bindSource(volume)
			if other != "" && within(other, source) && !c.isSystemPath(other) {
				source = other
			}
		}
	}
	return source
}

// displayPath is relative for a path in or beside the project's directory. PVCs are named after it, so they keep
// their names in another checkout of the project.
func (c *converter) displayPath(source string) string {
	if within(filepath.Dir(c.project.WorkingDir), source) {
		source, _ = filepath.Rel(c.project.WorkingDir, source) // cannot fail below a common directory
	}
	return filepath.ToSlash(source)
}

func (c *converter) absolute(source string) string {
	if filepath.IsAbs(source) || path.IsAbs(source) {
		return source
	}
	return filepath.Join(c.project.WorkingDir, source)
}
