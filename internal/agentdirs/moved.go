//go:build linux

package agentdirs

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/troupe-sh/troupe/internal/advice"
)

// This file tells a moved data directory from a copy. Both have the original's settings and run directory, but the
// original of a copy still exists.

// predecessor returns the data directory that has used the run directory last since the boot, unless that is d.Data.
// The settings are zero if that directory no longer has any.
func (d Dirs) predecessor() (dataDir string, s Settings) {
	owner, known, _ := At(d.Socket()) // the next agent replaces a damaged owner file
	if !known || Same(owner.Data, d.Data) {
		return "", s
	}
	s, _, _ = owner.Read()
	return owner.Data, s
}

// NamespaceSharedWith returns another data directory whose images are in the same namespace of the host's
// containerd, or "".
func (d Dirs) NamespaceSharedWith() string {
	own, known, _ := d.Read()
	dataDir, other := d.predecessor()
	if known && !own.PrivateContainerd && other.ContainerdNamespace == own.ContainerdNamespace {
		return dataDir
	}
	return ""
}

// Names returns the containerd namespace and the parent cgroup of an agent whose configuration sets neither. A moved
// data directory keeps its names, and so its images. A copy gets new names, because agents that share them delete
// each other's containers.
func (d Dirs) Names() (namespace, cgroup string) {
	d, _ = d.Resolve() // the configuration's check reports an invalid directory
	last, _, _ := d.Read()
	name := d.Name()
	isCopy := last.ContainerdNamespace != name && d.NamespaceSharedWith() != ""
	if last.ContainerdNamespace != "" && Same(last.RunDir, d.Run) && !isCopy {
		return last.ContainerdNamespace, last.CgroupParent
	}
	if _, other := d.predecessor(); other.ContainerdNamespace == name { // it was moved away from this path
		name += "-2"
	}
	return name, name
}

// CheckMove fails if the data directory was moved or copied while its pods were running. They still have the
// original's volumes mounted.
func (d Dirs) CheckMove() error {
	own, known, _ := d.Read()
	original, other := d.predecessor()
	containers, _ := os.ReadDir(filepath.Join(d.Run, "io")) // "troupe down" removes it
	wasMoved := known && own.RunDir == d.Run && original != ""
	if !wasMoved || len(containers) == 0 {
		return nil
	}
	stop := fmt.Sprintf(`run "troupe down --data-dir %s"`, advice.Quote(original))
	switch other.ContainerdNamespace {
	case own.ContainerdNamespace:
	case "": // the original is gone
		stop = "move the original back, " + stop
	default: // it is another node's directory
		return nil
	}
	// A second copy into the same directory would keep files that the pods delete when they stop, such as a database's log.
	return fmt.Errorf(`the data directory %s was moved or copied from %s while its pods were running, so they still write to the original: %s, and then move it again, or copy it to an empty directory`,
		d.Data, original, stop)
}
