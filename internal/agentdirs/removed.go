//go:build linux

package agentdirs

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// Removed returns the agent's message that its node was removed from the cluster, or "".
func (d Dirs) Removed() (string, error) {
	text, err := os.ReadFile(d.removedPath())
	if errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	return strings.TrimSpace(string(text)), err
}

// SetRemoved stores the message that [Dirs.Removed] returns. An empty text deletes it.
func (d Dirs) SetRemoved(text string) error {
	if text == "" {
		if err := os.Remove(d.removedPath()); !errors.Is(err, os.ErrNotExist) {
			return err
		}
		return nil
	}
	return atomicfile.Write(d.removedPath(), []byte(text+"\n"), 0o644)
}

func (d Dirs) removedPath() string { return filepath.Join(d.Run, "removed") }
