package keeper

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/hang"
)

// Process describes the keeper of a run directory for liveness checks. A [Client] replaces it when it is killed.
func Process(runDir string) hang.Process {
	ping := func(ctx context.Context) error {
		// Unlike OpPing, draining no container needs the lock of the keeper's containers, and so detects a deadlock.
		_, err := requestOnce(ctx, runDir, Request{Op: OpDrain})
		return err
	}
	return hang.Process{Name: "troupe-keeper", Ping: ping, PID: hang.ListenerOf(Socket(runDir))}
}

// OutputBlocked reports whether a container waits for the disk to take its output, or just did. It fails if
// the keeper does not respond.
func (c *Client) OutputBlocked(ctx context.Context, id string) (bool, error) {
	if err := Process(c.cfg.RunDir).Ping(ctx); err != nil { // also detects a deadlock
		return false, err
	}
	response, err := requestOnce(ctx, c.cfg.RunDir, Request{Op: OpPing, ContainerID: id})
	return response.Blocked, err
}

// HoldOutput opens the FIFOs in the keeper's saved state, so that the keeper can be killed before there is a
// [Client]. The unread output of a container that has exited would otherwise be lost.
func HoldOutput(runDir string) (fds []int) {
	records, _ := filepath.Glob(filepath.Join(StateDir(runDir), "*.json"))
	for _, record := range records {
		var l Log
		text, err := os.ReadFile(record)
		if err != nil || json.Unmarshal(text, &l) != nil {
			continue // the next keeper reports it
		}
		for _, path := range l.FIFOs() {
			if fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0); err == nil {
				fds = append(fds, fd)
			}
		}
	}
	return fds
}
