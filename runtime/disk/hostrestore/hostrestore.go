// Package hostrestore puts restored files in their place on the host. It deletes and overwrites nothing: the files are
// first restored beside their place, and whatever is there gets another name. Pods may write to the directories
// meanwhile, so no symbolic link below a selection's base is followed.
package hostrestore

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// staging ends the name of the directory that receives a backup's files.
const staging = ".troupe-restoring"

// Restore is the restore of a directory, or of some of its files.
type Restore struct {
	To          tree.Selection
	OnlyMissing bool // leave the files of To.Files that exist
	Time        time.Time
	// Fill writes the backup to an empty directory.
	Fill func(tree.Selection) error

	// Renamed has the new paths of what was in the way, also after an error.
	Renamed []string
}

// Run restores the files. It can be repeated after a crash.
func (r *Restore) Run() error {
	if len(r.To.Files) > 0 {
		return r.restoreFiles()
	}
	base, relative := r.To.Base, r.To.Path
	if relative == "." { // the directory is replaced in its parent
		resolved, _ := filepath.EvalSymlinks(base) // empty if it is missing
		base, relative = filepath.Split(cmp.Or(resolved, base))
	}
	parent, err := makeBase(base, path.Dir(relative))
	if err != nil {
		return err
	}
	defer parent.close()
	if name := path.Base(relative); parent.hasMountPoint(name) {
		return r.fillMountPoint(parent, name)
	}
	return r.replaceDirectory(parent, path.Base(relative))
}

// withBackup calls f while the directory name in parent holds the backup's files.
func (r *Restore) withBackup(parent directory, name string, f func(backup directory) error) error {
	if err := os.RemoveAll(parent.at(name)); err != nil {
		return err
	}
	if err := os.Mkdir(parent.at(name), 0o700); err != nil {
		return parent.explain("create", name, err)
	}
	defer os.RemoveAll(parent.at(name))
	backup, err := parent.open(name)
	if err != nil {
		return err
	}
	defer backup.close()
	if err := r.Fill(backup.Selection); err != nil {
		return err
	}
	return errors.Join(f(backup), parent.sync())
}

func (r *Restore) replaceDirectory(parent directory, name string) error {
	return r.withBackup(parent, "."+name+staging, func(backup directory) error {
		if parent.lacks(name) || parent.hasEmptyDirectory(name) {
			return move(parent, "."+name+staging, parent, name)
		}
		former, err := r.renameAside(parent, name)
		if err != nil {
			return err
		}
		if err := move(parent, "."+name+staging, parent, name); err != nil {
			return err
		}
		return r.keepExcepted(parent, former, backup)
	})
}

// keepExcepted moves what no backup contains from the former directory to the restored one.
func (r *Restore) keepExcepted(parent directory, former string, restored directory) error {
	for _, file := range r.To.Except {
		from, err := parent.open(path.Join(former, path.Dir(file)))
		if err != nil {
			continue // the former directory does not have it
		}
		defer from.close()
		to, err := restored.make(path.Dir(file), nil)
		if err != nil {
			return err
		}
		defer to.close()
		if name := path.Base(file); !from.lacks(name) && to.lacks(name) {
			if err := move(from, name, to, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// fillMountPoint moves the files into the directory, which cannot be renamed.
func (r *Restore) fillMountPoint(parent directory, name string) error {
	root, err := parent.open(name)
	if err != nil {
		return err
	}
	defer root.close()
	const lostAndFound = "lost+found"
	present, err := os.ReadDir(root.at("."))
	if err != nil {
		return err
	}
	if slices.ContainsFunc(present, func(e fs.DirEntry) bool { return e.Name() != lostAndFound && e.Name() != staging }) {
		return fmt.Errorf("%s has files, and cannot be renamed because it is a mount point: stop its services, and move the files elsewhere", root.Root())
	}
	return r.withBackup(root, staging, func(backup directory) error {
		files, err := os.ReadDir(backup.at("."))
		for _, f := range files {
			if root.lacks(f.Name()) {
				err = errors.Join(err, move(backup, f.Name(), root, f.Name()))
			}
		}
		return errors.Join(err, root.takeOwnerAndMode(backup))
	})
}

func (r *Restore) restoreFiles() error {
	_, statErr := os.Stat(r.To.Root())
	root, err := makeBase(r.To.Base, r.To.Path)
	if err != nil {
		return err
	}
	defer root.close()
	return r.withBackup(root, staging, func(backup directory) (err error) {
		if errors.Is(statErr, fs.ErrNotExist) { // its mode may be all that protects the files
			err = root.takeOwnerAndMode(backup)
		}
		for _, file := range r.To.Files {
			err = cmp.Or(err, r.restoreFile(backup, root, file))
		}
		return err
	})
}

func (r *Restore) restoreFile(backup, root directory, file string) error {
	name := path.Base(file)
	from, err := backup.open(path.Dir(file))
	if err != nil {
		return nil // the backup does not have it
	}
	defer from.close()
	if from.lacks(name) {
		return nil
	}
	to, err := root.make(path.Dir(file), &backup)
	if err != nil {
		return err
	}
	defer to.close()
	if !to.lacks(name) && !to.hasEmptyDirectory(name) {
		if r.OnlyMissing || sameContent(from, to, name) {
			return nil
		}
		if _, err := r.renameAside(to, name); err != nil {
			return err
		}
	}
	_ = unix.Rmdir(to.at(name)) // a pod may have created one in place of the missing file
	return errors.Join(move(from, name, to, name), to.sync())
}

// renameAside gives a file or directory an unused name, and returns that name.
func (r *Restore) renameAside(parent directory, name string) (string, error) {
	stem := name + ".before-restore-" + r.Time.UTC().Format("20060102-150405")
	aside := stem
	for n := 2; !parent.lacks(aside); n++ {
		aside = fmt.Sprintf("%s-%d", stem, n)
	}
	if err := move(parent, name, parent, aside); err != nil {
		return "", err
	}
	r.Renamed = append(r.Renamed, filepath.Join(parent.Root(), aside))
	return aside, nil
}
