package service

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/internal/repolock"
	"github.com/troupe-sh/troupe/internal/wallclock"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/host"
)

const (
	// minMaintenanceMemory suffices for a small repository. Deriving the key alone takes 64 MiB.
	minMaintenanceMemory = 192 << 20
	// stepHold is how long a clock is distrusted after a step. The leader tries again after an hour.
	stepHold = 55 * time.Minute
)

// maintenanceServer implements [messages.RepositoryMaintenanceServer]. It takes none of the slots for backups.
type maintenanceServer struct {
	messages.UnimplementedRepositoryMaintenanceServer
	disks      *Server
	facts      func(context.Context) (host.Facts, error)
	checkClock func(context.Context) error
	running    repolock.Locks // a new leader's call waits for the old one's to end

	mu        sync.Mutex
	clockRead time.Time
	stepSeen  time.Time
}

// Maintenance returns the service that maintains repositories. checkClock fails if the node's clock is known to be wrong.
func (s *Server) Maintenance(facts func(context.Context) (host.Facts, error), checkClock func(context.Context) error) messages.RepositoryMaintenanceServer {
	return &maintenanceServer{disks: s, facts: facts, checkClock: checkClock, clockRead: time.Now()}
}

// MaintainRepository implements [messages.RepositoryMaintenanceServer].
func (s *maintenanceServer) MaintainRepository(ctx context.Context, m *messages.MaintainRepository) (*messages.RepositoryMaintained, error) {
	dir, prefix := m.GetRepository().GetFolder(), m.GetRepository().GetBucket().GetPrefix()
	if dir == "" && prefix == "" {
		return nil, status.Error(codes.InvalidArgument, "the repository must be a directory or a bucket")
	}
	unlock, err := s.running.Lock(ctx, m.Repository, dir+prefix)
	if err != nil {
		return nil, status.FromContextError(err).Err()
	}
	defer unlock()
	if err := errors.Join(s.checkClock(ctx), s.checkSteps()); err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	r, err := s.disks.reachExisting(ctx, m.Repository, messages.TicketUse_TICKET_USE_MAINTAIN)
	if status.Code(err) == codes.NotFound {
		return &messages.RepositoryMaintained{}, nil
	}
	if err != nil {
		return nil, err
	}
	facts, err := s.facts(ctx)
	if err != nil {
		return nil, toStatus(err)
	}
	o := order.Order{Verb: order.Maintain, Cluster: m.Cluster, MemoryLimit: max(facts.MemoryFree/2, minMaintenanceMemory)}
	report, err := s.disks.runBackupProcess(ctx, r, o, nil)
	if err == nil && report.Maintained == nil {
		err = errors.New("troupe-backup is from an older release: restart the agent")
	}
	if r.GetFolder() != "" && report.Maintained.GetSkipped() == "" { // another owner could be listing the directories
		removeLeftovers(dir)
	}
	return report.Maintained, toStatus(err)
}

// checkSteps fails for stepHold after it has noticed a step of the clock.
func (s *maintenanceServer) checkSteps() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if wallclock.Step(s.clockRead, now).Abs() > wallclock.Tolerance {
		s.stepSeen = now
	}
	s.clockRead = now
	if now.Sub(s.stepSeen) < stepHold {
		return errors.New("its clock has just been stepped: keep the clock synchronized (NTP)")
	}
	return nil
}

// partialUpload matches the name that a blob has until it is complete.
var partialUpload = regexp.MustCompile(`\.f-\d+$`)

// removeLeftovers deletes what Kopia leaves in a repository's directory: old interrupted uploads, and empty
// subdirectories, each of which costs a request in every listing. What fails is left for the next run.
func removeLeftovers(dir string) {
	var subdirectories []string
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil || path == dir:
		case entry.IsDir():
			subdirectories = append(subdirectories, path)
		case partialUpload.MatchString(entry.Name()):
			if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > 24*time.Hour {
				_ = os.Remove(path)
			}
		}
		return nil
	})
	for _, path := range slices.Backward(subdirectories) {
		_ = unix.Rmdir(path) // fails unless it is empty
	}
}
