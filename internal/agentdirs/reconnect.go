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
// agent that waits for its cluster has no API. The data directory has a copy that survives a reboot.
type Reconnect struct {
	Servers []string `json:"servers,omitempty"` // HOST or HOST:PORT
	Force   bool     `json:"force,omitempty"`   // never in the data directory, where a clone of the disk would find it
}

const reconnectFile = "reconnect"

// RequestReconnect leaves r for the running agent, or for the next one.
func (d Dirs) RequestReconnect(r Reconnect) error {
	if err := writeReconnect(d.Run, r); err != nil || len(r.Servers) == 0 {
		return err
	}
	return writeReconnect(d.Data, Reconnect{Servers: r.Servers})
}

func writeReconnect(dir string, r Reconnect) error {
	text, err := json.Marshal(r)
	if err == nil {
		err = os.MkdirAll(dir, 0o755)
	}
	if err != nil {
		return err
	}
	return atomicfile.WriteSync(filepath.Join(dir, reconnectFile), text, 0o600)
}

// TakeReconnect returns the pending request, or the zero value if there is none. It removes the request
// only after adopt has saved each address, so that a crash loses none.
func (d Dirs) TakeReconnect(adopt func(server string)) (r Reconnect, err error) {
	var found []string
	for _, dir := range []string{d.Data, d.Run} {
		path := filepath.Join(dir, reconnectFile)
		text, readErr := os.ReadFile(path)
		if errors.Is(readErr, fs.ErrNotExist) {
			continue
		}
		if readErr != nil {
			return Reconnect{}, readErr
		}
		found = append(found, path)
		err = errors.Join(err, json.Unmarshal(text, &r))
	}
	for _, server := range r.Servers {
		adopt(server)
	}
	for _, path := range found {
		err = errors.Join(err, os.Remove(path))
	}
	return r, err
}
