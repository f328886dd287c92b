//go:build linux

package agentdirs

import (
	"os"
	"path/filepath"
	"time"
)

// ShutdownMarker is a file that makes the agent treat its next SIGTERM as a host shutdown.
func (d Dirs) ShutdownMarker() string { return filepath.Join(d.Run, "shutdown") }

// ExternalMounts is the directory with the mounter's records of the pods that have external volumes.
func (d Dirs) ExternalMounts() string { return filepath.Join(d.Run, "mounts") }

func (d Dirs) podStopMarker() string { return filepath.Join(d.Run, "stop-pods") }

// RequestPodStop makes the agent stop its pods at its next SIGTERM, with the given grace period.
func (d Dirs) RequestPodStop(grace time.Duration) error {
	return os.WriteFile(d.podStopMarker(), []byte(grace.String()), 0o600)
}

// TakePodStop removes and returns the request of [Dirs.RequestPodStop].
func (d Dirs) TakePodStop() (grace time.Duration, requested bool) {
	text, err := os.ReadFile(d.podStopMarker())
	if err != nil || os.Remove(d.podStopMarker()) != nil {
		return 0, false
	}
	grace, err = time.ParseDuration(string(text))
	return grace, err == nil
}
