package noderuntime

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/runtime/ctrd"
	"github.com/troupe-sh/troupe/runtime/deletedlogs"
	"github.com/troupe-sh/troupe/runtime/host"
	"github.com/troupe-sh/troupe/runtime/hostlogs"
	"github.com/troupe-sh/troupe/runtime/keeper"
	"github.com/troupe-sh/troupe/runtime/poddir"
)

const (
	hostLogDirVariable = "TROUPE_HOST_LOG_DIR"
	defaultHostLogDir  = "/var/log"
	noHostLogDir       = "none"
)

// publishLogs makes container logs visible to log shippers, and returns the log collector for the runtime.
func (r *Runtime) publishLogs() ctrd.Logs {
	data := r.settings.DataDir
	files := poddir.New(data, r.log)
	files.RelinkLogs()
	if dir := cmp.Or(r.settings.HostLogDir, os.Getenv(hostLogDirVariable), defaultHostLogDir); dir == noHostLogDir {
		if err := hostlogs.Unmount(data); err != nil {
			r.log.Warn("cannot unmount the container logs from the host's log directory", "error", err)
		}
	} else if err := hostlogs.Mount(data, filepath.Clean(dir)); err != nil {
		r.log.Warn("log shippers will not find this node's container logs: free the directory and restart the agent, or set --host-log-dir", "error", err)
	}
	return linkedLogs{r.Keeper, files}
}

// linkedLogs links each log file that the keeper (the log collector process) starts to write.
type linkedLogs struct {
	ctrd.Logs
	files *poddir.Dir
}

// Follow implements [ctrd.Logs].
func (l linkedLogs) Follow(ctx context.Context, log keeper.Log) error {
	err := l.Logs.Follow(ctx, log)
	l.files.LinkLog(log.Path) // even after an error, because the successor of a hung keeper writes the file
	return err
}

// deletedLogsMinFree lies above the free space at which disk pressure ends, so that the logs of deleted pods
// neither cause an eviction nor keep pods off the node.
func deletedLogsMinFree(size uint64) uint64 { return uint64(host.StorageLow(int64(size))) }

// OpenDeletedLogs opens the archive with the logs of deleted pods.
func OpenDeletedLogs(s *settings.Settings, log *slog.Logger) *deletedlogs.Archive {
	live, limits := poddir.LogDir(s.DataDir), s.DeletedLogs
	return deletedlogs.Open(deletedlogs.Config{
		Dir: filepath.Join(filepath.Dir(live), "deleted"), LiveDir: live,
		MaxAge: limits.MaxAge.Duration, MaxBytes: int64(limits.MaxSize) << 20, MinFree: deletedLogsMinFree, Log: log,
	})
}
