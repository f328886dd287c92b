package architecture

import (
	"io"
	"io/fs"
	"os"
	"strings"
	"testing"

	"golang.org/x/mod/zip"

	"github.com/troupe-sh/troupe/test/lab/repo"
)

// One file with an invalid name or size would make "go get" fail for every user of the SDK.
func TestTheRepositoryIsAValidModuleArchive(t *testing.T) {
	root := os.DirFS(repo.Path("."))
	var files []zip.File
	err := fs.WalkDir(root, ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (path == "bin" || path == "dist" || strings.HasPrefix(d.Name(), ".") && path != "."):
			return fs.SkipDir // build output and the state of tools
		case d.Type().IsRegular():
			files = append(files, moduleFile{root, path})
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := zip.CheckFiles(files); err != nil {
		t.Error(err)
	}
}

// moduleFile implements [zip.File].
type moduleFile struct {
	root fs.FS
	path string
}

func (f moduleFile) Path() string                 { return f.path }
func (f moduleFile) Lstat() (fs.FileInfo, error)  { return fs.Lstat(f.root, f.path) }
func (f moduleFile) Open() (io.ReadCloser, error) { return f.root.Open(f.path) }
