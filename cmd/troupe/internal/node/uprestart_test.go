//go:build linux

package node

import (
	"errors"
	"os"
	"testing"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// An agent that needs a restart exits with code 0 and leaves its PID file, and a helper process then starts the next
// one. If that happens during "troupe up", the command must keep waiting instead of reporting a failed start.
func TestUpWaitsOnlyForARequestedRestart(t *testing.T) {
	dirs := agentdirs.Dirs{Data: t.TempDir(), Run: t.TempDir()}
	if anotherAgentFollows(dirs, nil) {
		t.Error("up waits although the agent stopped for good")
	}
	if err := os.WriteFile(dirs.PIDFile(), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if !anotherAgentFollows(dirs, nil) {
		t.Error("up does not wait although the agent requested a restart")
	}
	if anotherAgentFollows(dirs, errors.New("exit status 1")) {
		t.Error("up waits although the agent failed")
	}
}
