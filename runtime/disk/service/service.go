// Package service exposes a node's disks, which hold the data of built-in volumes. The leader and clients use the
// gRPC service Disks. Other nodes transfer data over HTTP, authorized by a ticket: a secret that grants one node
// access to one disk or backup directory.
package service

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/troupe-sh/troupe/internal/repolock"
	"github.com/troupe-sh/troupe/internal/usage"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/disk/mirror"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// Config holds the settings and dependencies of a Server.
type Config struct {
	Node    string
	Store   *disk.Store
	Runtime container.Runtime      // runs backup hooks
	Program func() (string, error) // returns the path of troupe-backup
	RunDir  string                 // a dedicated in-memory directory
	State   State                  // nil on a worker node
	Images  Images
	Locks   *repolock.Locks // shared with the maintenance's actor; can be nil
	// Disks calls f with a client for the Server of another node.
	Disks func(node string, f func(messages.DisksClient) error) error
	// To returns an HTTP/1.1 transport that sends every request to the agent of node.
	To  func(node string) (*http.Transport, error)
	Log *slog.Logger
}

// Server implements [messages.DisksServer].
type Server struct {
	messages.UnimplementedDisksServer
	config  Config
	tickets tickets
	backups usage.Ledger[string, int] // in progress, by namespace
	slots   usage.Ledger[string, int] // backups and restores in progress, by namespace

	progress  progressCounters
	positions positions
	copies    copyActivity
}

var (
	// slotLimit bounds a node's backups and restores. One namespace gets at most two slots, and gets the last free
	// one only if it holds none.
	slotLimit = usage.Limit[int]{Pool: 3}
	// backupLimit is lower, because schedules tend to coincide.
	backupLimit = usage.Limit[int]{PerOwner: 1, Pool: 2}
)

// New returns a Server.
func New(c Config) *Server {
	c.Locks = cmp.Or(c.Locks, &repolock.Locks{})
	return &Server{config: c, tickets: tickets{bySecret: map[string]*ticket{}}}
}

// errUnavailable means that another node cannot be reached or no longer accepts a ticket.
var errUnavailable = errors.New("is unavailable")

// toStatus converts err to a gRPC status. Errors that are probably transient get the code Unavailable.
func toStatus(err error) error {
	code := codes.FailedPrecondition
	switch {
	case err == nil:
		return nil
	case errors.Is(err, order.ErrWrongKey):
		detailed, _ := status.New(code, err.Error()).WithDetails(&messages.WrongRepositoryKey{}) // fails only for the code OK
		return detailed.Err()
	case errors.Is(err, tree.ErrNoRoom):
		code = codes.ResourceExhausted
	case errors.Is(err, errRolledBack):
		code = codes.DataLoss
	case errors.Is(err, disk.ErrNotFound):
		code = codes.NotFound
	case errors.Is(err, disk.ErrInUse), errors.Is(err, disk.ErrInterrupted), errors.Is(err, mirror.ErrBroken), errors.Is(err, errUnavailable), errors.Is(err, context.Canceled):
		code = codes.Unavailable
	}
	return status.Error(code, err.Error())
}

func (s *Server) diskMessage(r disk.Record) *messages.Disk {
	return &messages.Disk{
		Id: r.ID, Claim: r.Claim, Size: r.Size, Thin: r.Thin, Used: r.Used, Live: r.Live, Path: s.config.Store.Path(r.ID),
		Unlimited:  r.Plain && s.config.Store.CanEnforceSizes(),
		Generation: &r.Generation, Fenced: s.config.Store.Fenced(r.ID), Available: r.Available(), Progress: s.progress.of(r.ID),
	}
}

// ListDisks implements [messages.DisksServer].
func (s *Server) ListDisks(context.Context, *emptypb.Empty) (*messages.DiskList, error) {
	list := &messages.DiskList{Transfers: s.positions.list()}
	for _, r := range s.config.Store.List() {
		list.Disks = append(list.Disks, s.diskMessage(r))
	}
	return list, nil
}

// MakeDisk implements [messages.DisksServer].
func (s *Server) MakeDisk(_ context.Context, m *messages.Disk) (*messages.Disk, error) {
	r, err := s.config.Store.Make(disk.Record{ID: m.Id, Claim: m.Claim, Size: m.Size, Thin: m.Thin, Plain: m.Unlimited})
	return s.diskMessage(r), toStatus(err)
}

// GrowDisk implements [messages.DisksServer].
func (s *Server) GrowDisk(_ context.Context, m *messages.Disk) (*messages.Disk, error) {
	r, err := s.config.Store.Grow(m.Id, m.Size)
	return s.diskMessage(r), toStatus(err)
}

// TrimDisk implements [messages.DisksServer].
func (s *Server) TrimDisk(ctx context.Context, m *messages.Disk) (*emptypb.Empty, error) {
	s.awaitIdle(ctx, m.Id)
	return &emptypb.Empty{}, toStatus(s.config.Store.Trim(m.Id))
}

// RemoveDisk implements [messages.DisksServer]. m.Live and m.Generation are the caller's view of the disk. If they
// show that it may hold data of which the caller is unaware, the disk is kept and the call still succeeds.
func (s *Server) RemoveDisk(ctx context.Context, m *messages.Disk) (*emptypb.Empty, error) {
	s.awaitIdle(ctx, m.Id)
	return &emptypb.Empty{}, toStatus(s.config.Store.Remove(disk.Record{ID: m.Id, Live: m.Live, Generation: m.GetGeneration()}))
}

// awaitIdle waits briefly for pods to release a disk. The leader learns that a pod has terminated before the pod's
// disks are released.
func (s *Server) awaitIdle(ctx context.Context, id string) {
	_ = wait.PollUntilContextTimeout(ctx, 10*time.Millisecond, 5*time.Second, true, func(context.Context) (bool, error) { // after a timeout, the store returns ErrInUse
		return len(s.config.Store.Users(id)) == 0, nil
	})
}
