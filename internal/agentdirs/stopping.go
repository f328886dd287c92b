package agentdirs

import (
	"os"
	"path/filepath"
)

func (d Dirs) stopMarker() string { return filepath.Join(d.Run, "stopping") }

// MarkStopping signals to the agent that its next exit is not a restart: its pods stop too. Without
// the marker, which needs a run directory, other nodes take longer to notice.
func (d Dirs) MarkStopping() (unmark func()) {
	_ = os.WriteFile(d.stopMarker(), nil, 0o600)
	return func() { _ = os.Remove(d.stopMarker()) }
}

// IsStopping reports whether [Dirs.MarkStopping] is in effect.
func (d Dirs) IsStopping() bool {
	_, err := os.Stat(d.stopMarker())
	return err == nil
}
