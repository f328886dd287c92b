//go:build linux

package place

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// Removed is what an agent whose machine is no member of its cluster any more
// says of that, for who starts it; "" while it is one.
func (d Dirs) Removed() (string, error) {
	text, err := os.ReadFile(d.removed())
	if errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	return strings.TrimSpace(string(text)), err
}

// SetRemoved writes what Removed reads.
func (d Dirs) SetRemoved(text string) error {
	if text == "" {
		if err := os.Remove(d.removed()); !errors.Is(err, os.ErrNotExist) {
			return err
		}
		return nil
	}
	return atomicfile.Write(d.removed(), []byte(text+"\n"), 0o644)
}

func (d Dirs) removed() string { return filepath.Join(d.Run, "removed") }
