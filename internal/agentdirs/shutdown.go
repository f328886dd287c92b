//go:build linux

package agentdirs

import "path/filepath"

// ShutdownMarker is a file that makes the agent treat its next SIGTERM as a host shutdown.
func (d Dirs) ShutdownMarker() string { return filepath.Join(d.Run, "shutdown") }
