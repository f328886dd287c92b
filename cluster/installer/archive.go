package installer

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"time"

	"github.com/troupe-sh/troupe/deploy"
)

// checkPrograms fails if dir lacks one of a node's programs.
func checkPrograms(dir string) error {
	for _, name := range deploy.Programs() {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("the server cannot offer its programs, because %s is not in the same directory as its trouped", name)
		}
	}
	return nil
}

// writeArchive streams a tar.gz with the layout of an unpacked release archive, without the manual.
func writeArchive(w io.Writer, dir string) error {
	compressed, err := gzip.NewWriterLevel(w, gzip.BestSpeed)
	if err != nil {
		return err
	}
	archive := tar.NewWriter(compressed)
	err = fs.WalkDir(deploy.Files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		return addFile(archive, deploy.Files, name, tar.Header{Name: path.Base(name), Mode: 0o644})
	})
	if err != nil {
		return err
	}
	for _, name := range deploy.Programs() {
		if err := addFile(archive, os.DirFS(dir), name, tar.Header{Name: "bin/" + name, Mode: 0o755}); err != nil {
			return err
		}
	}
	if err := addLicenses(archive, dir); err != nil {
		return err
	}
	if err := archive.Close(); err != nil {
		return err
	}
	return compressed.Close()
}

// docDirs are the places of a release's documents, relative to its programs: that of install.sh,
// and that of the packages and the image.
var docDirs = []string{"../doc", "../share/doc/troupe"}

// addLicenses adds the licences that were installed with the programs in dir. A checkout has none.
func addLicenses(archive *tar.Writer, dir string) error {
	for _, name := range []string{"copyright", "THIRD_PARTY_LICENSES"} {
		for _, docs := range docDirs {
			err := addFile(archive, os.DirFS(filepath.Join(dir, docs)), name, tar.Header{Name: "doc/" + name, Mode: 0o644})
			if err == nil {
				break
			}
			if !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	return nil
}

func addFile(archive *tar.Writer, from fs.FS, name string, header tar.Header) error {
	f, err := from.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	header.Size = info.Size()
	header.ModTime = time.Unix(0, 0)
	if err := archive.WriteHeader(&header); err != nil {
		return err
	}
	_, err = io.Copy(archive, f)
	return err
}
