package localfiles

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/internal/volumetar"
)

// CheckEmpty fails unless dir is an empty directory or does not exist.
func CheckEmpty(dir string) error {
	info, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if !info.IsDir() {
		return fmt.Errorf("%s is not a directory: the name of an archive must end in .tar, .tar.gz or .tgz, and - is standard output", dir)
	}
	entries, err := os.ReadDir(dir)
	if len(entries) == 1 && strings.HasSuffix(entries[0].Name(), ".partial") {
		return fmt.Errorf("%s holds %s, which an interrupted export has left: remove it", dir, entries[0].Name())
	}
	if len(entries) > 0 {
		return fmt.Errorf("%s is not empty: choose a new or empty directory", dir)
	}
	return err
}

// Extract fills dir, which has passed [CheckEmpty]. The files stay in a private subdirectory until
// the archive is complete, so an interrupted export cannot be mistaken for a finished one.
// progress receives the number of bytes of each write.
func Extract(ctx context.Context, dir string, archive io.Reader, progress func(int), warnings *volumetar.Warnings) (err error) {
	if err = os.Mkdir(dir, 0o700); err == nil {
		defer func() {
			if err != nil {
				_ = os.Remove(dir) // only if it is still empty
			}
		}()
	} else if !errors.Is(err, fs.ErrExist) {
		return err
	}
	root, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return err
	}
	staging, err := os.MkdirTemp(root, "troupe-export-*.partial")
	if err != nil {
		return err
	}
	x := &extractor{root: staging, created: map[string]bool{".": true}, progress: progress, warnings: warnings}
	if err = x.extract(ctx, volumetar.NewReader(archive, warnings)); err == nil {
		err = moveEntries(staging, root)
	}
	if err := errors.Join(err, os.RemoveAll(staging)); err != nil {
		return err
	}
	for _, e := range slices.Backward(x.directories) { // last, because a directory can be read-only
		x.setMetadata(filepath.Join(root, filepath.FromSlash(e.Path)), e)
	}
	return nil
}

func moveEntries(from, to string) error {
	entries, err := os.ReadDir(from)
	for i := 0; i < len(entries) && err == nil; i++ {
		err = os.Rename(filepath.Join(from, entries[i].Name()), filepath.Join(to, entries[i].Name()))
	}
	return err
}

// extractor creates every file exclusively, and only in a directory that it has created itself.
// No path can therefore lead through a symbolic link, even on a file system that ignores case.
type extractor struct {
	root        string
	created     map[string]bool // directories
	directories []volumetar.Entry
	progress    func(int)
	warnings    *volumetar.Warnings
}

const archiveHint = " (a .tar file keeps them)"

func (x *extractor) extract(ctx context.Context, r *volumetar.Reader) error {
	for {
		e, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if err := x.create(ctx, r, e); errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("%q collides with another file on this file system: export to a .tar file instead", e.Path)
		} else if err != nil {
			return err
		}
	}
}

func (x *extractor) localName(name string) (string, error) {
	local := filepath.FromSlash(name)
	if !filepath.IsLocal(local) || runtime.GOOS == "windows" && strings.ContainsAny(name, `\:`) {
		return "", fmt.Errorf("%q is not a valid name on this system: export to a .tar file instead", name)
	}
	if !x.created[path.Dir(name)] {
		return "", fmt.Errorf("%q is not in a directory of the archive", name)
	}
	return filepath.Join(x.root, local), nil
}

func (x *extractor) create(ctx context.Context, r *volumetar.Reader, e volumetar.Entry) error {
	name, err := x.localName(e.Path)
	if err != nil {
		return err
	}
	switch e.Type {
	case volumetar.Directory:
		if e.Path != "." {
			err = os.Mkdir(name, 0o700)
		}
		x.created[e.Path] = true
		x.directories = append(x.directories, e)
		return err
	case volumetar.HardLink:
		return x.link(e.Target, name)
	case volumetar.File:
		err = x.writeFile(ctx, r, name, e.Size)
	case volumetar.Symlink:
		err = os.Symlink(e.Target, name)
		if err != nil && runtime.GOOS == "windows" {
			x.warnings.Add("symbolic links were skipped, because they need Developer Mode"+archiveHint, e.Path)
			return nil
		}
	default: // a named pipe
		err = makeFIFO(name)
		if errors.Is(err, errors.ErrUnsupported) {
			x.warnings.Add("named pipes were skipped"+archiveHint, e.Path)
			return nil
		}
	}
	if err == nil {
		x.setMetadata(name, e)
	}
	return err
}

func (x *extractor) link(target, name string) error {
	first, err := x.localName(target)
	if err != nil {
		return err
	}
	if info, err := os.Lstat(first); err != nil || !info.Mode().IsRegular() { // macOS would follow a symbolic link
		return fmt.Errorf("the target %q of a hard link is not an earlier file of the archive", target)
	}
	return os.Link(first, name)
}

func (x *extractor) writeFile(ctx context.Context, r *volumetar.Reader, name string, size int64) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	reportProgress := func(n int) error {
		x.progress(n)
		return nil
	}
	err = r.Extract(ctx, f, size, reportProgress)
	return errors.Join(err, f.Close())
}

func (x *extractor) setMetadata(name string, e volumetar.Entry) {
	if os.Lchown(name, int(e.UID), int(e.GID)) != nil { // first, because it clears setuid bits and capabilities
		x.warnings.Add("owners were not kept, because that needs root on Linux or macOS"+archiveHint, e.Path)
		if e.Type != volumetar.Directory {
			e.Mode &^= volumetar.Setuid | volumetar.Setgid // they would apply to this user
		}
	}
	if writeAttrs(name, e.Attrs) != nil {
		x.warnings.Add("extended attributes were not kept, because that needs Linux, a file system that has them and for some root"+archiveHint, e.Path)
	}
	var err error
	if e.Type != volumetar.Symlink {
		err = os.Chmod(name, e.FileMode())
	}
	timeErr := setModified(name, e)
	if err != nil || timeErr != nil || runtime.GOOS == "windows" {
		x.warnings.Add("modes or times were not kept"+archiveHint, e.Path)
	}
}
