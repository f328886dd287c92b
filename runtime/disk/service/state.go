package service

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path/filepath"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/internal/repolock"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// The files of a state backup.
const (
	snapshotFile = "state.snapshot"
	keysFile     = "seal.key"
)

// State is the cluster state as a server node has it.
type State interface {
	// Save writes a snapshot that includes every acknowledged write.
	Save(context.Context, io.Writer) error
	// Keys returns the content of the key file for the Secrets in a snapshot.
	Keys() ([]byte, error)
}

// BackUpState implements [messages.DisksServer].
func (s *Server) BackUpState(ctx context.Context, m *messages.BackUpState) (done *messages.Transfer, err error) {
	if s.config.State == nil {
		return nil, toStatus(errors.New("only a server node can back up the cluster state"))
	}
	unlock, err := s.config.Locks.Lock(ctx, m.To, repolock.State) // also against another backup: one can be requested at any time
	if err != nil {
		return nil, toStatus(err)
	}
	defer unlock()
	err = withTempDir(s.config.RunDir, func(dir string) error {
		if err := s.saveState(ctx, dir); err != nil {
			return err
		}
		images, imagesErr := s.backUpImages(ctx, m) // a failure must not prevent the state backup
		// State backups reuse the fields of volume backups. With a random Disk, no file counts as unchanged since the last
		// backup.
		report, err := s.runBackupProcess(ctx, m.To, order.Order{
			Verb: order.BackUp, Path: dir, Scratch: tree.Scratch{Dir: s.config.RunDir},
			Claim: "state", Volume: m.ClusterUid, Disk: rand.Text(), Images: images,
			Scheduled: m.ClusterBackup == nil, Keep: int(m.Keep), ClusterBackup: m.ClusterBackup,
		}, func(f func(context.Context) error) error { return f(ctx) }) // nothing writes to dir
		for _, b := range report.Backups { // the new backup, if one was written
			done = &messages.Transfer{Backup: b.ID, Moment: timestamppb.New(b.Moment), Bytes: b.Bytes, Sent: report.Sent}
			if imagesErr != nil {
				done.ImagesError = imagesErr.Error()
			}
		}
		return err
	})
	return done, toStatus(err)
}

func (s *Server) saveState(ctx context.Context, dir string) error {
	keys, err := s.config.State.Keys()
	if err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(dir, snapshotFile), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(s.config.State.Save(ctx, f), f.Close(), os.WriteFile(filepath.Join(dir, keysFile), keys, 0o600))
}

// FetchState implements [messages.DisksServer].
func (s *Server) FetchState(m *messages.FetchState, to grpc.ServerStreamingServer[messages.SnapshotPart]) error {
	from, err := s.reachExisting(to.Context(), m.From, messages.TicketUse_TICKET_USE_READ)
	if err != nil {
		return err
	}
	return toStatus(withTempDir(s.config.RunDir, func(dir string) error {
		if _, err := s.runBackupProcess(to.Context(), from, order.Order{Verb: order.Restore, Path: dir, Claim: "state", Backup: m.Backup}, nil); err != nil {
			return err
		}
		files, err := os.OpenRoot(dir) // a link in the backup must not lead to the host's files
		if err != nil {
			return err
		}
		defer files.Close()
		keys, err := files.ReadFile(keysFile)
		if err != nil {
			return err
		}
		f, err := files.Open(snapshotFile)
		if err != nil {
			return err
		}
		defer f.Close()
		for {
			data := make([]byte, 256<<10)
			n, err := f.Read(data)
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err == nil {
				err = to.Send(&messages.SnapshotPart{Data: data[:n], SealKeys: keys})
			}
			if err != nil {
				return err
			}
			keys = nil // only the first part carries the keys
		}
	}))
}

// withTempDir calls f with a temporary directory in parent, which [Server.Recover] clears after a crash.
func withTempDir(parent string, f func(dir string) error) error {
	dir := filepath.Join(parent, "state-"+rand.Text())
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	return f(dir)
}
