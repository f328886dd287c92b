package service

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
)

// formatFile is the file that every Kopia repository in a directory has.
const formatFile = "kopia.repository.f"

// findRepositories returns the paths, NAMESPACE/NAME, of the repositories in a directory. An
// initialized directory without any is an error: it is probably a bare mount point.
func findRepositories(root *messages.RepositoryRoot) ([]string, error) {
	found, _ := fs.Glob(os.DirFS(root.GetPath()), "*/*/"+formatFile) // fails only for a bad pattern
	if len(found) == 0 && root.GetInitialized() {
		return nil, fmt.Errorf("directory %s %w", root.GetPath(), order.ErrVanished)
	}
	for i, file := range found {
		found[i] = path.Dir(file)
	}
	return found, nil
}

// checkMounted fails if the initialized location of the repository in dir has vanished.
func checkMounted(dir string, root *messages.RepositoryRoot) error {
	if _, err := os.Stat(filepath.Join(dir, formatFile)); err == nil || !root.GetInitialized() {
		return nil
	}
	_, err := findRepositories(root)
	return err
}

// VerifyRepository implements [messages.DisksServer]. It checks that a backup location is accessible with the
// given key, and lists the backups of the cluster state there.
func (s *Server) VerifyRepository(ctx context.Context, m *messages.VerifyRepository) (_ *messages.RepositoryVerified, err error) {
	r, o := m.GetRepository(), order.Order{Verb: order.Verify, ReadOnly: m.ReadOnly}
	use := messages.TicketUse_TICKET_USE_VERIFY
	if m.ReadOnly {
		use = messages.TicketUse_TICKET_USE_VERIFY_READ_ONLY
	}
	// A directory's whole location is served, so that troupe-backup can try the key on the repositories in it.
	switch {
	case s.isElsewhere(r):
		if r, err = s.withTicket(ctx, r, use); err != nil {
			return nil, err
		}
		if r.GetTicket().Use != use {
			return nil, toStatus(fmt.Errorf("node %s runs an older release: upgrade it first", r.Root.Node))
		}
		o.Found = r.GetTicket().Repositories
	case r.GetFolder() != "":
		if o.Found, err = checkLocation(r.GetFolder(), r.Root, use); err != nil {
			return nil, err
		}
		r = &messages.Repository{Key: r.Key, Path: pathOf(r), Place: &messages.Repository_Folder{Folder: r.GetRoot().GetPath()}}
	}
	report, err := s.runBackupProcess(ctx, r, o, nil)
	return &messages.RepositoryVerified{Created: report.Created, StateBackups: backupsOf(report)}, toStatus(err)
}

// checkLocation is the part of a directory's verification that needs no key. dir is for the cluster state. It returns
// the paths of the repositories at the location, or a gRPC status.
func checkLocation(dir string, root *messages.RepositoryRoot, use messages.TicketUse) ([]string, error) {
	found, err := findRepositories(root)
	if err != nil {
		return nil, toStatus(err)
	}
	if use == messages.TicketUse_TICKET_USE_VERIFY_READ_ONLY {
		if len(found) == 0 {
			return nil, toStatus(order.ErrEmpty)
		}
		return found, nil
	}
	if err := probeDirectory(dir); err != nil {
		return nil, toStatus(fmt.Errorf("%w: %w", order.ErrNotWritable, err))
	}
	return found, nil
}

// probeDirectory creates dir, writes a file to its disk, reads it back and deletes it.
func probeDirectory(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	file := filepath.Join(dir, "probe-"+rand.Text())
	written := []byte(rand.Text())
	if err := atomicfile.WriteSync(file, written, 0o600); err != nil {
		return err
	}
	read, err := os.ReadFile(file)
	if err == nil && !bytes.Equal(read, written) {
		err = fmt.Errorf("%s reads back with different content", file)
	}
	return errors.Join(err, os.Remove(file))
}
