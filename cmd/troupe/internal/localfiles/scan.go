// Package localfiles converts between a directory on the client's host and a volume's tar archive.
// It keeps as much metadata as the platform and the user's privileges allow, and reports the rest.
package localfiles

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/troupe-sh/troupe/internal/volumetar"
)

// Directory is the list of the files in a directory.
type Directory struct {
	Bytes int64 // an estimate of the archive's size

	root     string
	files    []file
	inodes   int // that an import creates
	warnings *volumetar.Warnings
}

type file struct {
	volumetar.Entry
	inode inode
}

// inode identifies a file on this host. It is zero where the platform has no such thing.
type inode struct{ device, number uint64 }

// stat is what [fs.FileInfo] has only on some platforms.
type stat struct {
	inode    inode
	uid, gid uint32
	linked   bool  // the file has several names
	stored   int64 // bytes without holes
}

// Owner returns a file's numeric owner and group. They are 0 on a platform without them.
func Owner(info fs.FileInfo) (uid, gid uint32) {
	s := statOf(info)
	return s.uid, s.gid
}

// headerSize is what the archive needs for a typical entry.
const headerSize = 3 * 512

// Scan lists a directory. It adds what it cannot read on this platform to warnings.
func Scan(ctx context.Context, dir string, warnings *volumetar.Warnings) (*Directory, error) {
	root, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return nil, err
	}
	if metadataWarning != "" {
		warnings.Add(metadataWarning, dir)
	}
	d := &Directory{root: root, warnings: warnings}
	firstNames := map[inode]string{}
	err = filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err = errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		s := statOf(info)
		e, err := entryOf(root, path, info, s)
		if e.Type == volumetar.File && s.linked {
			if first, ok := firstNames[s.inode]; ok {
				e.Type = volumetar.HardLink
				e.Target = first
				e.Attrs = nil
				s.stored = 0
			} else {
				firstNames[s.inode] = e.Path
			}
		}
		d.Bytes += headerSize
		if e.Type == volumetar.File {
			d.Bytes += s.stored
		}
		if e.Type != volumetar.HardLink && e.Type != volumetar.Device {
			d.inodes++
		}
		d.files = append(d.files, file{e, s.inode})
		return err
	})
	return d, withPermissionHint(err)
}

func entryOf(root, path string, info fs.FileInfo, s stat) (e volumetar.Entry, err error) {
	relative, err := filepath.Rel(root, path)
	if err != nil {
		return e, err
	}
	e = volumetar.Entry{Path: filepath.ToSlash(relative), Mode: volumetar.ModeOf(info.Mode()), UID: s.uid, GID: s.gid, Size: info.Size(), Modified: info.ModTime()}
	switch info.Mode().Type() {
	case 0: // a regular file has no type bits
		e.Type = volumetar.File
	case fs.ModeDir:
		e.Type = volumetar.Directory
	case fs.ModeNamedPipe:
		e.Type = volumetar.FIFO
	case fs.ModeSymlink:
		target, err := os.Readlink(path)
		if err != nil {
			return e, err
		}
		e.Type, e.Target = volumetar.Symlink, filepath.ToSlash(target)
	case fs.ModeIrregular, fs.ModeDir | fs.ModeIrregular: // on Windows, a junction or a file in the cloud
		return e, fmt.Errorf("%s has a type that cannot be imported: copy the directory to a local disk first", path)
	default:
		e.Type = volumetar.Device
	}
	e.Attrs, err = readAttrs(path)
	return e, err
}

// Write writes the files as an archive. It fails if one of them has changed since the scan.
func (d *Directory) Write(out io.Writer) error {
	w := volumetar.NewWriter(out, d.warnings)
	if err := w.Announce(d.inodes); err != nil {
		return err
	}
	for _, f := range d.files {
		path := filepath.Join(d.root, filepath.FromSlash(f.Path))
		if err := addToArchive(w, f, path); errors.Is(err, volumetar.ErrChanged) || errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s changed during the import: stop the application that writes to it, and import again", path)
		} else if err != nil {
			return withPermissionHint(err)
		}
	}
	return w.Close()
}

func addToArchive(w *volumetar.Writer, scanned file, path string) error {
	if scanned.Type != volumetar.File {
		return w.Add(scanned.Entry)
	}
	f, err := os.OpenFile(path, readFlags, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	replaced := !info.Mode().IsRegular() || statOf(info).inode != scanned.inode
	modified := timesAreExact && !info.ModTime().Equal(scanned.Modified)
	if replaced || modified {
		return volumetar.ErrChanged
	}
	return w.AddFile(scanned.Entry, f)
}

func withPermissionHint(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w: run the command as root, or pipe \"sudo tar -C DIRECTORY -cS --xattrs .\" into it", err)
	}
	return err
}
