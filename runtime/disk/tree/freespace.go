package tree

import (
	"errors"
	"fmt"
	"os"

	"github.com/troupe-sh/troupe/internal/hostfs"
	"github.com/troupe-sh/troupe/runtime/disk/spill"
)

// ErrNoRoom means that an operation would leave the node too little free disk space.
var ErrNoRoom = errors.New("not enough space")

// Scratch is a directory for data in transit.
type Scratch struct {
	Dir   string
	Spare int64 // bytes of its file system that stay free
}

// Room returns [ErrNoRoom] if writing n bytes would leave less than s.Spare free.
func (s Scratch) Room(n int64) error {
	available, _, err := hostfs.Space(s.Dir)
	if err != nil {
		return err
	}
	if available-n < s.Spare {
		return fmt.Errorf("%w in %s to stage the changes being transferred: free disk space there", ErrNoRoom, s.Dir)
	}
	return nil
}

// Spool is a file in a Scratch that checks the free space before each write.
type Spool struct {
	File *os.File
	In   Scratch
}

// Write implements [io.Writer].
func (s Spool) Write(b []byte) (int, error) {
	if err := s.In.Room(int64(len(b))); err != nil {
		return 0, err
	}
	return s.File.Write(b)
}

// Space returns a space for file lists, which the caller must close. It can use s.Spare, because the alternative is
// the node's memory.
func (s Scratch) Space() *spill.Space { return spill.NewSpace(s.Temp) }

// Temp creates an unlinked file in s.Dir, which disappears when it is closed or the process crashes.
func (s Scratch) Temp() (*os.File, error) {
	f, err := os.CreateTemp(s.Dir, "spool")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
