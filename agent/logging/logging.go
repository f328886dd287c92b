// Package logging sets up the agent's log: its destination, its rotation, and the level of
// messages from Kubernetes' libraries.
package logging

import (
	"log/slog"
	"os"

	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/agent/internal/librarylog"
	"github.com/troupe-sh/troupe/agent/internal/logfile"
	"github.com/troupe-sh/troupe/internal/journald"
	"github.com/troupe-sh/troupe/internal/logqueue"
)

// maxLogBytes is the size at which the log file is rotated. One rotated file is kept.
const maxLogBytes = 64 << 20

// New returns the agent's logger and makes it the process's default. file is the log file of a
// detached agent.
func New(node, file string, level *slog.LevelVar) *slog.Logger {
	to := logfile.Rotating(file, maxLogBytes, os.Stderr, os.Stdout)
	if to == os.Stderr { // standard error is not the log file
		to = journald.Stderr()
	}
	log := slog.New(slog.NewTextHandler(logqueue.New(to), &slog.HandlerOptions{Level: level})).With("node", node)
	slog.SetDefault(log)
	klog.SetSlogLogger(slog.New(librarylog.Handler(log.Handler())).With("library", "kubernetes"))
	return log
}
