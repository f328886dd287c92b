package service

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// Images are a server's cluster images: container images that the cluster stores itself, without a registry.
// apiserver/clusterimages implements it and documents the methods.
type Images interface {
	Used() ([]imagecatalog.Entry, error)
	Export(ctx context.Context, entries []imagecatalog.Entry, dir string, hasRoom func(int64) error) ([]imagecatalog.Entry, error)
	Import(ctx context.Context, files fs.FS) (names []string, err error)
}

// backUpImages returns the ID of a backup of the cluster images in use. It writes one only if they
// have changed. With an error, the ID is that of a partial or an earlier backup, if there is one.
func (s *Server) backUpImages(ctx context.Context, m *messages.BackUpState) (id string, err error) {
	if m.ImagesTo == nil {
		return "", nil
	}
	entries, err := s.config.Images.Used()
	if err != nil || len(entries) == 0 {
		return "", err
	}
	listed, err := s.runBackupProcess(ctx, m.ImagesTo, order.Order{Verb: order.List}, nil)
	if err != nil {
		return "", err
	}
	// Image backups reuse the fields of volume backups: Volume is the cluster's UID, and Disk the images' fingerprint.
	// Scheduled and requested state backups expire independently, so each kind has its own image backups.
	scheduled := m.ClusterBackup == nil
	var last order.Backup
	for _, b := range listed.Backups {
		if b.Volume == m.ClusterUid && b.Scheduled == scheduled {
			last = b
		}
	}
	if last.Disk == fingerprint(entries) {
		return last.ID, nil
	}
	referenced, err := s.referencedImages(ctx, m.To)
	if err != nil {
		return last.ID, err
	}
	err = withTempDir(s.config.Store.StagingDir(), func(dir string) error {
		exported, exportErr := s.config.Images.Export(ctx, entries, dir, s.config.Store.HasRoom)
		if len(exported) == 0 || last.Disk == fingerprint(exported) {
			return exportErr
		}
		report, err := s.runBackupProcess(ctx, m.ImagesTo, order.Order{
			Verb: order.BackUp, Path: dir, Scratch: tree.Scratch{Dir: s.config.Store.StagingDir()},
			Claim: "images", Volume: m.ClusterUid, Disk: fingerprint(exported),
			Scheduled: scheduled, Keep: int(m.Keep), ClusterBackup: m.ClusterBackup, Referenced: referenced,
		}, func(f func(context.Context) error) error { return f(ctx) }) // nothing writes to dir
		for _, b := range report.Backups { // the new backup, if one was written
			last = b
		}
		return errors.Join(exportErr, err)
	})
	return last.ID, err
}

// referencedImages returns the IDs of the image backups that the state backups in a repository need.
func (s *Server) referencedImages(ctx context.Context, states *messages.Repository) (ids []string, err error) {
	listed, err := s.runBackupProcess(ctx, states, order.Order{Verb: order.List}, nil)
	for _, b := range listed.Backups {
		ids = append(ids, b.Images)
	}
	return ids, err
}

// fingerprint identifies a set of images.
func fingerprint(entries []imagecatalog.Entry) string {
	var text []byte
	for _, e := range entries {
		text = fmt.Appendln(text, e.Arch, e.References())
	}
	return digest.FromBytes(text).Encoded()
}

// RestoreImages implements [messages.DisksServer].
func (s *Server) RestoreImages(ctx context.Context, m *messages.RestoreImages) (*messages.ImagesRestored, error) {
	if s.config.State == nil {
		return nil, toStatus(errors.New("only a server node can restore cluster images"))
	}
	// A repository directory on another node requires a ticket, an access token that this call obtains from that node.
	if m.From.GetFolder() != "" && m.Node != s.config.Node {
		if err := s.config.Disks(m.Node, func(c messages.DisksClient) error {
			ticket, err := c.CreateTicket(ctx, &messages.CreateTicket{Holder: s.config.Node, To: &messages.CreateTicket_Folder{Folder: m.From.GetFolder()}, Root: m.From.Root})
			m.From.Place = &messages.Repository_Ticket{Ticket: ticket}
			return err
		}); err != nil {
			return nil, toStatus(fmt.Errorf("open the repository on node %s: %w", m.Node, err))
		}
	}
	listed, err := s.runBackupProcess(ctx, m.From, order.Order{Verb: order.List}, nil)
	if err != nil {
		return nil, toStatus(err)
	}
	i := slices.IndexFunc(listed.Backups, func(b order.Backup) bool { return b.ID == m.Backup })
	if i < 0 {
		return nil, toStatus(fmt.Errorf("the repository has no image backup %q", m.Backup))
	}
	restored := &messages.ImagesRestored{}
	return restored, toStatus(withTempDir(s.config.Store.StagingDir(), func(dir string) error {
		if err := s.config.Store.HasRoom(listed.Backups[i].Bytes); err != nil {
			return err
		}
		if _, err := s.runBackupProcess(ctx, m.From, order.Order{Verb: order.Restore, Path: dir, Claim: "images", Backup: m.Backup}, nil); err != nil {
			return err
		}
		files, err := os.OpenRoot(dir) // a link in the backup must not lead to the host's files
		if err != nil {
			return err
		}
		defer files.Close()
		restored.Names, err = s.config.Images.Import(ctx, files.FS())
		return err
	}))
}
