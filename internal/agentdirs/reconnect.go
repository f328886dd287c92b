//go:build linux

package agentdirs

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// Reconnect is a request of "troupe reconnect". It is a file in the run directory, because an
// agent that waits for its cluster has no API, and because a copy of the disk must not have it.
type Reconnect struct {
	Servers []string `json:"servers,omitempty"` // HOST or HOST:PORT
	Force   bool     `json:"force,omitempty"`
}

// RequestReconnect leaves r for the running agent, or for the next one.
func (d Dirs) RequestReconnect(r Reconnect) error {
	text, err := json.Marshal(r)
	if err == nil {
		err = os.MkdirAll(d.Run, 0o755)
	}
	if err != nil {
		return err
	}
	return atomicfile.Write(d.reconnectPath(), text, 0o600)
}

// TakeReconnect removes and returns the pending request; the zero value if there is none.
func (d Dirs) TakeReconnect() (r Reconnect, err error) {
	text, err := os.ReadFile(d.reconnectPath())
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err == nil {
		err = errors.Join(json.Unmarshal(text, &r), os.Remove(d.reconnectPath()))
	}
	return r, err
}

func (d Dirs) reconnectPath() string { return filepath.Join(d.Run, "reconnect") }
