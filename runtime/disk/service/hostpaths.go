package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/disk/hostrestore"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// subject is what a backup reads or a restore writes: a disk, or else a host path.
type subject struct {
	disk     string
	hostPath *messages.HostPath
	writers  []string // the UIDs of the pods that write to hostPath
}

// missingPathError names a host path that has nothing to back up.
type missingPathError string

// Error implements error.
func (path missingPathError) Error() string {
	return string(path) + ` does not exist: mount its disk, or run "troupe volume restore --missing"; if the project has moved, run "troupe compose up" in its new directory`
}

// Unwrap gives the error the code of a missing disk.
func (missingPathError) Unwrap() error { return disk.ErrNotFound }

// work runs f with access to the subject's files.
func (s *Server) work(ctx context.Context, of subject, a disk.Access, f func(context.Context, *disk.Work) error) error {
	h := of.hostPath
	if h == nil {
		return s.config.Store.Work(ctx, of.disk, a, f)
	}
	var writers []types.UID
	for _, uid := range of.writers {
		writers = append(writers, types.UID(uid))
	}
	const nominalSize = 100 << 30 // a backup without a size is taken for one of the cluster state
	r := disk.Record{ID: s.config.Node + ":" + selectionOf(h).Root(), Claim: h.Claim, Size: nominalSize, Thin: true, Plain: true}
	return s.config.Store.WorkOnHost(ctx, r, writers, f)
}

func selectionOf(h *messages.HostPath) tree.Selection {
	return tree.Selection{Base: h.Base, Path: h.Path, Files: h.Files, Except: h.Except}
}

// ownDirectoriesIn returns the paths, below the root of h, of the agent's data and of the repository r, which can be nil.
func (s *Server) ownDirectoriesIn(h *messages.HostPath, r *messages.Repository) (found []string) {
	own := []string{s.config.Store.AgentDir()}
	if r.GetFolder() != "" {
		own = append(own, r.GetRoot().GetPath())
	}
	root := resolved(selectionOf(h).Root())
	for _, dir := range own {
		if dir = resolved(dir); len(h.Files) == 0 && persistent.PathContains(root, dir) {
			found = append(found, cmp.Or(strings.Trim(dir[len(root):], "/"), "."))
		}
	}
	return found
}

// resolved returns path without symbolic links, if it exists.
func resolved(path string) string {
	target, _ := filepath.EvalSymlinks(path) // empty after an error
	return cmp.Or(target, path)
}

// selectForBackup returns the files of h that a backup to r contains. It returns nil if h is nil.
func (s *Server) selectForBackup(h *messages.HostPath, r *messages.Repository) (*tree.Selection, error) {
	if h == nil {
		return nil, nil
	}
	selection := selectionOf(h)
	own := s.ownDirectoriesIn(h, r)
	if slices.Contains(own, ".") {
		return nil, fmt.Errorf("%s is the repository or Troupe's data directory: set x-troupe.backup to never on its mount", selection.Root())
	}
	selection.Except = slices.Concat(selection.Except, own)
	t, err := selection.Open()
	if errors.Is(err, fs.ErrNotExist) {
		return nil, missingPathError(selection.Root())
	} else if err != nil {
		return nil, err
	}
	defer t.Close()
	if len(h.Files) > 0 && countMissing(t, h.Files) == len(h.Files) {
		return nil, missingPathError(filepath.Join(selection.Root(), h.Files[0]))
	}
	return &selection, nil
}

// countMissing also counts a directory, which a pod may have created in place of a missing file.
func countMissing(t *tree.Tree, files []string) (n int) {
	for _, file := range files {
		if e, err := t.Stat(file); err != nil || e.Type() == unix.S_IFDIR {
			n++
		}
	}
	return n
}

func (s *Server) restoreHostPath(ctx context.Context, m *messages.RestoreDisk) (*messages.Transfer, error) {
	to := selectionOf(m.HostPath)
	if len(s.ownDirectoriesIn(m.HostPath, m.From)) > 0 {
		return nil, toStatus(fmt.Errorf("%s contains the repository or Troupe's data directory, and so cannot be replaced: move that directory elsewhere", to.Root()))
	}
	restore := hostrestore.Restore{To: to, OnlyMissing: m.OnlyMissing, Time: time.Now()}
	done, err := s.transfer(ctx, subject{disk: m.Disk, hostPath: m.HostPath}, disk.Fill, func(ctx context.Context, w *disk.Work) (report order.Report, err error) {
		restore.Fill = func(staging tree.Selection) (err error) {
			report, err = s.runBackupProcess(ctx, m.From, order.Order{Verb: order.Restore, HostFiles: &staging, Claim: w.Claim, Backup: m.Backup}, nil)
			return err
		}
		if err = restore.Run(); err != nil && len(restore.Renamed) > 0 {
			err = fmt.Errorf("%w; the previous files are now at %s", err, strings.Join(restore.Renamed, ", "))
		}
		return report, err
	})
	if done != nil {
		done.Renamed = restore.Renamed
	}
	return done, err
}

// InspectHostPath implements [messages.DisksServer].
func (s *Server) InspectHostPath(ctx context.Context, m *messages.InspectHostPath) (*messages.HostPathInspected, error) {
	found := &messages.HostPathInspected{DataDirectory: resolved(s.config.Store.AgentDir())}
	if m.HostPath == nil {
		return found, nil
	}
	selection := selectionOf(m.HostPath)
	selection.Except = slices.Concat(selection.Except, s.ownDirectoriesIn(m.HostPath, nil))
	found.Empty = true
	t, err := selection.Open()
	if errors.Is(err, os.ErrNotExist) {
		found.Missing = true
		return found, nil
	} else if err != nil {
		return nil, toStatus(err)
	}
	defer t.Close()
	found.Missing = countMissing(t, selection.Files) > 0
	enough := errors.New("a file was found")
	err = t.Walk(ctx, tree.Scratch{Dir: s.config.Store.AgentDir()}, func(e tree.Entry) error {
		found.Empty = found.Empty && e.Type() == unix.S_IFDIR
		if !found.Empty && !m.Measure {
			return enough
		}
		if e.HasContent() {
			found.Bytes += e.Size
		}
		return nil
	})
	if errors.Is(err, enough) {
		err = nil
	}
	return found, toStatus(err)
}
