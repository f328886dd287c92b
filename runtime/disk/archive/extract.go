// Package archive converts between the files of a volume and a tar stream. All access goes through
// package tree, which never follows a symbolic link or leaves the volume.
package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/volumetar"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// maxHoles is by how much an archive's files can exceed the volume. An import skips holes, but whatever
// reads the files later may not, and they cost the client neither bandwidth nor storage quota.
const maxHoles = 1 << 40

// Extractor fills a tree that no pod uses. Its memory does not grow with the archive.
type Extractor struct {
	Tree *tree.Tree
	// Capacity is the volume's size in bytes.
	Capacity int64
	// MaxFiles is how many files, with the root, fit into Capacity. 0: the size does not limit them.
	MaxFiles int64
	// Privileged keeps setuid and setgid bits, and attributes that only the host's root can set.
	Privileged bool
	// Check is called after each write, and stops the extraction with its error.
	Check func() error

	Entries, Bytes int64
	Warnings       volumetar.Warnings

	hardLinks int64      // among Entries
	parent    tree.Entry // the directory being filled, with the modification time to restore
}

var fileTypes = map[volumetar.Type]uint32{
	volumetar.File: unix.S_IFREG, volumetar.HardLink: unix.S_IFREG, volumetar.Directory: unix.S_IFDIR, volumetar.Symlink: unix.S_IFLNK, volumetar.FIFO: unix.S_IFIFO,
}

// Extract returns when the whole archive is durable in the tree.
func (x *Extractor) Extract(ctx context.Context, archive io.Reader) error {
	r := volumetar.NewReader(archive, &x.Warnings)
	for {
		e, err := r.Next()
		if err == io.EOF {
			return errors.Join(x.leaveDir(), x.Tree.Sync())
		}
		if err != nil {
			return err
		}
		x.Entries++
		if x.Entries > tree.MostFiles {
			return errMostFiles
		}
		if e.Type == volumetar.HardLink {
			x.hardLinks++
		}
		if err := x.checkFileCount(r.Announced); err != nil {
			return err
		}
		if e.Size-maxHoles > x.Capacity-x.Bytes { // x.Bytes+e.Size > x.Capacity+maxHoles, without overflow
			return fmt.Errorf("entry %.200q: the files, with their holes, exceed the volume's size by more than %d TiB: leave out large sparse files, or use a larger PVC", e.Path, maxHoles>>40)
		}
		x.Bytes += e.Size
		if err := x.extract(ctx, r, x.sanitizedEntry(e)); err != nil {
			return cmp.Or(x.explainNoSpace(r, err), fmt.Errorf("entry %.200q: %w", e.Path, err))
		}
	}
}

// sanitizedEntry converts e, and drops with a warning the metadata that the client must not or cannot set.
func (x *Extractor) sanitizedEntry(e volumetar.Entry) tree.Entry {
	const needsAdmin = "setuid and setgid bits, file capabilities and other privileged attributes were dropped, because only a cluster administrator can import them"
	if special := uint32(volumetar.Setuid | volumetar.Setgid); !x.Privileged && e.Type != volumetar.Directory && e.Mode&special != 0 {
		e.Mode &^= special
		x.Warnings.Add(needsAdmin, e.Path)
	}
	for name := range e.Attrs {
		switch namespace, _, _ := strings.Cut(name, "."); {
		case namespace == "user", name == volumetar.AccessACL, name == volumetar.DefaultACL: // always kept
		case namespace != "security" && namespace != "trusted":
			delete(e.Attrs, name)
			x.Warnings.Add("extended attributes of other operating systems or file systems were dropped", e.Path)
		case !x.Privileged:
			delete(e.Attrs, name)
			x.Warnings.Add(needsAdmin, e.Path)
		}
	}
	fitsUnixNano := time.Unix(0, e.Modified.UnixNano()).Equal(e.Modified)
	if !fitsUnixNano {
		e.Modified = time.Now()
		x.Warnings.Add("modification times before 1678 or after 2261 were replaced with the current time", e.Path)
	}
	converted := tree.Entry{Path: e.Path, Mode: fileTypes[e.Type] | e.Mode, UID: e.UID, GID: e.GID, Size: e.Size, Modified: e.Modified.UnixNano(), Attrs: e.Attrs}
	if e.Type == volumetar.HardLink {
		converted.SameAs = e.Target
	} else {
		converted.Target = e.Target
	}
	return converted
}

// extract creates the file for e, with its content from r.
func (x *Extractor) extract(ctx context.Context, r *volumetar.Reader, e tree.Entry) error {
	switch e.Path {
	case ".":
		return errors.Join(x.leaveDir(), x.Tree.Finish(e))
	case e.SameAs: // how tar stores a file that was named twice
		return nil
	}
	if err := x.enterDir(path.Dir(e.Path)); err != nil {
		return err
	}
	if err := x.removeEarlier(e); err != nil {
		return err
	}
	isHardLink := e.SameAs != ""
	switch err := x.Tree.Make(e); {
	case isHardLink && tree.Vanished(err):
		return fmt.Errorf("it is a hard link to %.200q, which is not an earlier file of the archive", e.SameAs)
	case err != nil:
		return err
	case isHardLink:
		return nil // it shares its target's content and metadata
	}
	if e.HasContent() && e.Size > 0 {
		f, err := x.Tree.File(e.Path, os.O_WRONLY)
		if err != nil {
			return err
		}
		if err := errors.Join(r.Extract(ctx, f, e.Size, func(int) error { return x.Check() }), f.Close()); err != nil {
			return err
		}
	}
	return errors.Join(x.Tree.Finish(e), x.Check())
}

// removeEarlier lets a later entry replace one of the same name, as in tar.
func (x *Extractor) removeEarlier(e tree.Entry) error {
	switch earlier, err := x.Tree.Stat(e.Path); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case earlier.Type() != unix.S_IFDIR:
		return x.Tree.Remove(e.Path)
	case e.Type() != unix.S_IFDIR:
		return errors.New("the archive also has a directory of that name")
	}
	return nil
}

// enterDir prepares dir for new files. Creating them changes its modification time, which leaveDir restores.
func (x *Extractor) enterDir(dir string) error {
	if dir == x.parent.Path {
		return nil
	}
	if err := x.leaveDir(); err != nil {
		return err
	}
	parent, err := x.Tree.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) { // an archive need not list directories
		parent = tree.Entry{Path: dir, Mode: unix.S_IFDIR | 0o755, Modified: time.Now().UnixNano()}
		if err := x.enterDir(path.Dir(dir)); err != nil {
			return err
		}
		x.Entries++
		if err = x.Tree.Make(parent); err == nil {
			err = errors.Join(x.Tree.Finish(parent), x.leaveDir())
		}
	}
	if tree.Vanished(err) || err == nil && parent.Type() != unix.S_IFDIR {
		return errors.New("its path leads through a symbolic link or a file")
	}
	x.parent = parent
	return err
}

func (x *Extractor) leaveDir() error {
	parent := x.parent
	x.parent = tree.Entry{}
	if parent.Path == "" {
		return nil
	}
	return x.Tree.SetModified(parent.Path, parent.Modified)
}
