// Package agentdirs defines the layout of an agent's data and run directories. The agent and the
// commands that inspect, stop or remove it share these paths and locks.
//
// Only this file compiles on systems other than Linux, where the CLI needs the default paths.
package agentdirs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// The default directories.
const (
	DataDir = "/var/lib/troupe"
	RunDir  = "/run/troupe"
)

// Dirs are the two directories of one agent.
type Dirs struct {
	Data string `json:"dataDir"` // survives a reboot
	Run  string `json:"runDir"`  // cleared on reboot
}

// Resolve makes both directories absolute and resolves symbolic links, so that they match the
// kernel's mount table. It rejects system directories, because teardown deletes both.
func (d Dirs) Resolve() (Dirs, error) {
	for flag, dir := range map[string]*string{"--data-dir": &d.Data, "--run-dir": &d.Run} {
		if *dir == "" {
			return d, fmt.Errorf("%s is empty: specify a directory", flag)
		}
		path, err := resolve(*dir)
		if err != nil {
			return d, fmt.Errorf("%s: %w", flag, err)
		}
		if strings.Count(path, "/") < 2 { // the root or a top-level directory
			return d, fmt.Errorf("%s %s is a system directory, which \"troupe down\" would delete: use a dedicated directory, such as %s", flag, path, filepath.Join(path, "troupe"))
		}
		*dir = path
	}
	if d.Data == d.Run || strings.HasPrefix(d.Data, d.Run+"/") {
		return d, fmt.Errorf("--data-dir %s is inside --run-dir %s, which \"troupe down\" deletes: choose another directory", d.Data, d.Run)
	}
	return d, nil
}

// resolve makes path absolute, and follows the symbolic links in the part that exists.
func resolve(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	rest := ""
	for at := path; ; at = filepath.Dir(at) {
		found, err := filepath.EvalSymlinks(at)
		if err == nil {
			return filepath.Join(found, rest), nil
		}
		if !errors.Is(err, os.ErrNotExist) || at == "/" {
			return "", err
		}
		rest = filepath.Join(filepath.Base(at), rest)
	}
}

// Socket is the default path of the agent's socket.
func (d Dirs) Socket() string { return filepath.Join(d.Run, "troupe.sock") }

// OwnerFile returns the path of the file that records which agent owns socket, even while it is down.
func OwnerFile(socket string) (string, error) {
	path, err := resolve(socket)
	return path + ".json", err
}

// Audit is the default path of the audit log.
func (d Dirs) Audit() string { return filepath.Join(d.Data, "audit", "audit.log") }

// Lockfile is the file that [Dirs.Lock] locks. It remains after the agent exits.
func (d Dirs) Lockfile() string { return filepath.Join(d.Data, "lock") }
