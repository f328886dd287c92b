package nodehost

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/agent/lifecycle"
)

const (
	helperLogInterval = time.Minute
	helperLogLimit    = 4 << 20
	helperLogTail     = 512 << 10 // what remains of a trimmed log
)

// trimHelperLogs bounds the output files of the processes that outlive the agent, and can run for years.
func (n *Node) trimHelperLogs(ctx context.Context) {
	dirs := n.Settings.Dirs()
	paths := []string{
		filepath.Join(dirs.Data, "keeper.log"),
		filepath.Join(dirs.Data, "ingress.log"),
		filepath.Join(dirs.Containerd(), "containerd.log"),
	}
	for lifecycle.Sleep(ctx, helperLogInterval) {
		for _, path := range paths {
			if err := trimLog(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				n.Agent.Log.Warn("cannot trim a log", slog.String("path", path), slog.Any("error", err))
			}
		}
	}
}

// trimLog cuts a large file to its last lines. It works in place, because the writer never reopens the file.
// Lines that are written meanwhile can be lost.
func trimLog(path string) error {
	var stat unix.Stat_t
	if err := unix.Stat(path, &stat); err != nil {
		return err
	}
	// A containerd from an earlier release does not append. It keeps its offset, which leaves a hole.
	const blockSize = 512
	if min(stat.Size, stat.Blocks*blockSize) <= helperLogLimit {
		return nil
	}
	file, err := os.OpenFile(path, os.O_RDWR|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	tail := make([]byte, helperLogTail)
	if _, err := file.ReadAt(tail, stat.Size-helperLogTail); err != nil {
		return err
	}
	if err := file.Truncate(0); err != nil {
		return err
	}
	_, wholeLines, _ := bytes.Cut(tail, []byte("\n"))
	_, err = file.Write(wholeLines)
	return err
}
