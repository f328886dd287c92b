//go:build linux || darwin

package volumetar

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// nextData returns the first extent of f between from and size.
func nextData(f *os.File, from, size int64) (x extent, ok bool) {
	start, err := f.Seek(from, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) || err == nil && start >= size { // only a hole remains
		return extent{}, false
	}
	end := size
	if err == nil {
		end, err = f.Seek(start, unix.SEEK_HOLE)
	}
	if err != nil || end <= start { // the file system does not report holes, or the file is changing
		return extent{from, size}, true
	}
	// GNU tar expects whole blocks in every extent but the last.
	roundedDown := start &^ (blockSize - 1)
	roundedUp := (end + blockSize - 1) &^ (blockSize - 1)
	return extent{roundedDown, min(roundedUp, size)}, true
}
