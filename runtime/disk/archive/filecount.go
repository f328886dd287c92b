package archive

import (
	"errors"
	"fmt"
	"io"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/volumetar"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

var errMostFiles = fmt.Errorf("the archive exceeds the limit of %d files: spread the files over several PVCs", tree.MostFiles)

// checkFileCount returns an error, with a size that suffices, if the volume cannot hold so many files.
func (x *Extractor) checkFileCount(files int64) error {
	if files > tree.MostFiles {
		return errMostFiles
	}
	if x.MaxFiles == 0 || files <= x.MaxFiles {
		return nil
	}
	needed := x.Capacity / x.MaxFiles * files
	needed += needed / 10 // for the file system's rounding, and for new files
	return fmt.Errorf("the volume's %dMi hold at most %d files, and the source has %d: import again with --size %dMi or more", x.Capacity>>20, x.MaxFiles, files, needed>>20+1)
}

// explainNoSpace returns nil unless the number of files has caused a failure. It counts the rest of the archive, so
// that the next attempt fits.
func (x *Extractor) explainNoSpace(r *volumetar.Reader, failure error) error {
	files := x.Entries - x.hardLinks
	if !errors.Is(failure, unix.ENOSPC) || x.MaxFiles == 0 || files < x.MaxFiles {
		return nil
	}
	for range tree.MostFiles {
		switch e, err := r.Next(); {
		case err == io.EOF:
			return x.checkFileCount(max(files, x.MaxFiles+1)) // an archive need not list its root
		case err != nil:
			return err
		case e.Type != volumetar.HardLink:
			files++
		}
	}
	return errMostFiles
}
