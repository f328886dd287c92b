package service

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/internal/progress"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/disk"
	"github.com/troupe-sh/troupe/runtime/disk/backup/order"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// ListBackups implements [messages.DisksServer].
func (s *Server) ListBackups(ctx context.Context, r *messages.Repository) (*messages.BackupList, error) {
	r, err := s.reachExisting(ctx, r, messages.TicketUse_TICKET_USE_READ)
	if status.Code(err) == codes.NotFound {
		return &messages.BackupList{}, nil
	}
	if err != nil {
		return nil, err
	}
	report, err := s.runBackupProcess(ctx, r, order.Order{Verb: order.List}, nil)
	return &messages.BackupList{Backups: backupsOf(report)}, toStatus(err)
}

func backupsOf(report order.Report) (all []*messages.Backup) {
	for _, b := range report.Backups {
		backup := &messages.Backup{
			Id: b.ID, Moment: timestamppb.New(b.Moment), Bytes: b.Bytes, Size: b.Size, Scheduled: b.Scheduled,
			Thin: b.Thin, Unlimited: b.Unlimited,
		}
		if b.Size == 0 { // a backup of the cluster state; only those of volumes have a size
			backup.ClusterUid, backup.Images = b.Volume, b.Images
		}
		all = append(all, backup)
	}
	return all
}

// BackUpDisk implements [messages.DisksServer].
func (s *Server) BackUpDisk(ctx context.Context, m *messages.BackUpDisk) (*messages.Transfer, error) {
	isAutomatic := m.GetTo().GetRoot().GetAutomatic()
	if isAutomatic {
		unlock, err := s.config.Locks.Lock(ctx, nil, automaticLock)
		if err != nil {
			return nil, toStatus(err)
		}
		defer unlock()
	}
	of := subject{m.Disk, m.HostPath, m.Writers}
	hostFiles, err := s.selectForBackup(m.HostPath, m.To)
	if err != nil {
		return nil, toStatus(err)
	}
	namespace := s.namespaceOf(of)
	if err := s.backups.Acquire(ctx, namespace, 1, backupLimit); err != nil {
		return nil, toStatus(err)
	}
	defer s.backups.Release(namespace, 1)
	return s.transfer(ctx, of, disk.BackUp, func(ctx context.Context, w *disk.Work) (order.Report, error) {
		if isAutomatic {
			w.Scratch.Spare = automaticSpare(w.Scratch.Spare)
		}
		return s.runBackupProcess(ctx, m.To, order.Order{
			Verb: order.BackUp, Path: w.Path, HostFiles: hostFiles, Scratch: w.Scratch,
			Claim: w.Claim, Volume: m.Volume, Disk: w.ID, Size: w.Size, Scheduled: m.Scheduled, Keep: int(m.Keep),
			Thin: w.Thin, Unlimited: w.Plain && s.config.Store.CanEnforceSizes(), ClusterBackup: m.ClusterBackup,
		}, func(f func(context.Context) error) error {
			return s.withHooks(ctx, m.Hooks, func() error { return w.Pause(ctx, m.LongestPause.AsDuration(), f) })
		})
	})
}

// namespaceOf returns the namespace of a host path or of a disk's PVC, or "" if there is no such disk.
func (s *Server) namespaceOf(of subject) string {
	claim := of.hostPath.GetClaim()
	for _, r := range s.config.Store.List() {
		if r.ID == of.disk {
			claim = r.Claim
		}
	}
	namespace, _, _ := strings.Cut(claim, "/")
	return namespace
}

// RestoreDisk implements [messages.DisksServer].
func (s *Server) RestoreDisk(ctx context.Context, m *messages.RestoreDisk) (*messages.Transfer, error) {
	if m.HostPath != nil {
		return s.restoreHostPath(ctx, m)
	}
	return s.transfer(ctx, subject{disk: m.Disk}, disk.Fill, func(ctx context.Context, w *disk.Work) (order.Report, error) {
		return s.runBackupProcess(ctx, m.From, order.Order{Verb: order.Restore, Path: w.Path, Claim: w.Claim, Backup: m.Backup}, nil)
	})
}

// transfer waits for a free slot, runs the backup or restore f with the disk mounted, and converts its report.
func (s *Server) transfer(ctx context.Context, of subject, a disk.Access, f func(context.Context, *disk.Work) (order.Report, error)) (done *messages.Transfer, err error) {
	namespace := s.namespaceOf(of)
	if err := s.slots.Acquire(ctx, namespace, 1, slotLimit); err != nil {
		return nil, toStatus(err)
	}
	defer s.slots.Release(namespace, 1)
	began := time.Now()
	err = s.work(ctx, of, a, func(ctx context.Context, w *disk.Work) error {
		ctx = s.progress.track(ctx, backupCounter(w.ID))
		defer s.progress.forget(backupCounter(w.ID))
		report, err := f(ctx, w)
		for _, b := range report.Backups { // at most one
			done = &messages.Transfer{
				Backup: b.ID, Moment: timestamppb.New(b.Moment), Bytes: b.Bytes, Sent: report.Sent, Took: durationpb.New(time.Since(began)), Paused: durationpb.New(w.Paused),
			}
		}
		return err
	})
	return done, toStatus(err)
}

// pauseFunc calls its argument while the pods of a disk are paused.
type pauseFunc func(func(context.Context) error) error

// runBackupProcess executes o in a troupe-backup process.
func (s *Server) runBackupProcess(ctx context.Context, r *messages.Repository, o order.Order, whilePaused pauseFunc) (report order.Report, err error) {
	program, err := s.config.Program()
	if err := errors.Join(err, os.MkdirAll(s.config.RunDir, 0o700)); err != nil {
		return report, err
	}
	if o.Private, err = os.MkdirTemp(s.config.RunDir, "kopia"); err != nil {
		return report, err
	}
	defer os.RemoveAll(o.Private)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// A full repository only interrupts the process, which then deletes the packs that it has not indexed.
	running, interrupt := context.WithCancelCause(ctx)
	defer interrupt(nil)
	fail := func(err error) {
		if errors.Is(err, tree.ErrNoRoom) {
			interrupt(err)
		} else {
			cancel(err)
		}
	}
	o.Root, o.Initialized = r.GetRoot().GetPath(), r.GetRoot().GetInitialized()
	o.Key, o.Bucket = r.GetKey(), r.GetBucket()
	o.Repository, o.Format = pathOf(r), r.GetFormat()
	if o.Bucket == nil {
		// The repository is a directory, on this node or another. troupe-backup reaches it through a loopback URL.
		if o.URL, err = s.serveRepository(ctx, r, o.Verb, fail); err != nil {
			return report, err
		}
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, "serve")
	cmd.Stderr = &stderr
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return report, err
	}
	context.AfterFunc(running, func() { _ = in.Close() }) // Wait may have closed it
	tracked, forget := s.positions.track(ctx, o.Claim)
	defer forget()
	report, err = runProtocol(tracked, json.NewEncoder(in), json.NewDecoder(out), o, whilePaused, cancel)
	cancel(err) // kills the process; an earlier cause takes precedence over err
	exitErr := cmd.Wait()
	switch cause := context.Cause(running); {
	case err == nil:
		return report, nil
	case errors.Is(cause, errNoResult):
		return report, fmt.Errorf("%w (%w): %.500s", errNoResult, exitErr, stderr.String())
	default:
		return report, cause
	}
}

var errNoResult = errors.New("troupe-backup exited without reporting a result")

// runProtocol sends o to troupe-backup and returns the final report. If troupe-backup requests a pause,
// runProtocol pauses the pods until it requests the resume. fail kills the process if the pause times out.
func runProtocol(ctx context.Context, encoder *json.Encoder, decoder *json.Decoder, o order.Order, whilePaused pauseFunc, fail func(error)) (report order.Report, err error) {
	o.ReportProgress = true
	exchange := func(message any) error {
		if encoder.Encode(message) != nil || readReport(ctx, decoder, &report) != nil {
			return errNoResult
		}
		if report.WrongKey {
			return order.ErrWrongKey
		}
		if report.Error != "" {
			return errors.New(report.Error)
		}
		return nil
	}
	if err := exchange(o); err != nil || !report.Pause {
		return report, err
	}
	err = whilePaused(func(paused context.Context) error {
		stopWatching := context.AfterFunc(paused, func() { fail(context.Cause(paused)) })
		defer stopWatching()
		return exchange(true) // confirm the pause, and wait for the resume request
	})
	if err == nil {
		err = exchange(true) // confirm the resume, and wait for the result
	}
	return report, err
}

// readReport reads the next request or result of troupe-backup, and reports its progress until then.
func readReport(ctx context.Context, decoder *json.Decoder, report *order.Report) error {
	for {
		*report = order.Report{}
		if err := decoder.Decode(report); err != nil || !report.Progress {
			return err
		}
		progress.Report(ctx)
		recordPosition(ctx, report.Position)
	}
}
