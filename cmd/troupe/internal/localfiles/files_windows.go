package localfiles

import (
	"errors"
	"io/fs"
	"os"

	"github.com/troupe-sh/troupe/internal/volumetar"
)

// The Windows versions of the file operations that import a directory into a volume and export it.

const (
	readFlags       = os.O_RDONLY
	timesAreExact   = false // a directory listing can have outdated times
	metadataWarning = "Windows has no Unix owners, modes or extended attributes, so all files belong to root and are open to every user, and hard links become copies"
)

func statOf(info fs.FileInfo) stat { return stat{stored: info.Size()} }

func makeFIFO(string) error { return errors.ErrUnsupported }

func setModified(name string, e volumetar.Entry) error {
	if e.Type == volumetar.Symlink { // Chtimes would follow it
		return errors.ErrUnsupported
	}
	return os.Chtimes(name, e.Modified, e.Modified)
}
