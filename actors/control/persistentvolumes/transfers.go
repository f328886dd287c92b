package persistentvolumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/messages"
)

// This file builds the background tasks that make nodes copy, back up and restore a volume's data. A
// [persistent.Place] is a disk on a node, and Status.Copy is the standby copy kept for failover.

// transfer is a task that copies data.
type transfer func(context.Context) (*messages.Transfer, error)

// diskSpec returns the desired state of the volume's disk at the given place. Live and Generation protect data in a
// removal: the node keeps a disk that a pod has used unless Live is set, and one that has reached a nonzero
// Generation.
func (v *volume) diskSpec(at persistent.Place) *messages.Disk {
	return &messages.Disk{
		Id: at.Disk, Claim: persistent.ClaimOf(v.pv), Size: v.pv.Spec.Capacity.Storage().Value(), Thin: v.options.Thin,
		Live: at.Live, Generation: &at.Superseded,
	}
}

func (v *volume) makeDisk(at persistent.Place) func(context.Context) (*messages.Disk, error) {
	request := v.diskSpec(at)
	request.Unlimited = v.unlimited()
	return func(ctx context.Context) (*messages.Disk, error) {
		return callNode(ctx, v.disks, at.Node, messages.DisksClient.MakeDisk, request)
	}
}

var (
	errTargetGone = errors.New("the destination disk no longer exists on its node")
	errTargetLive = errors.New("a pod has used the destination disk, so it may have newer data")
)

// copyTo returns the transfer that copies the volume to another node's disk. It expands that disk, gets a
// ticket that authorizes the source node to write to it, and has the source node send the data.
func (v *volume) copyTo(to persistent.Place, mode messages.CopyMode) transfer {
	recorded, from := v.status, v.status.Place
	return func(ctx context.Context) (*messages.Transfer, error) {
		target, err := callNode(ctx, v.disks, to.Node, messages.DisksClient.GrowDisk, v.diskSpec(to))
		switch {
		case status.Code(err) == codes.NotFound:
			return nil, errTargetGone
		case err != nil:
			return nil, err
		case target.Live:
			return nil, errTargetLive
		case to == recorded.Copy && isBehind(target, recorded): // an interrupted update would give the old data a new generation
			return nil, errStandbyRolledBack
		}
		ticket, err := callNode(ctx, v.disks, to.Node, messages.DisksClient.CreateTicket, &messages.CreateTicket{Holder: from.Node, To: &messages.CreateTicket_Disk{Disk: to.Disk}})
		if err != nil {
			return nil, err
		}
		return callNode(ctx, v.disks, from.Node, messages.DisksClient.CopyDisk, &messages.CopyDisk{
			Disk: from.Disk, To: ticket, Mode: mode, MinGeneration: max(recorded.Generation, target.GetGeneration()), LongestPause: durationpb.New(v.options.LongestPause),
		})
	}
}

// findCopy makes sure that the standby copy exists, is as recent as recorded, and has the volume's size.
func (v *volume) findCopy() transfer {
	recorded := v.status
	return func(ctx context.Context) (*messages.Transfer, error) {
		standby, err := callNode(ctx, v.disks, recorded.Copy.Node, messages.DisksClient.GrowDisk, v.diskSpec(recorded.Copy))
		if err == nil && isBehind(standby, recorded) {
			return nil, fmt.Errorf("%w: repeat the request to use it anyway", errStandbyRolledBack)
		}
		return &messages.Transfer{Moment: timestamppb.New(recorded.Copied)}, err
	}
}

// backupRequestOf returns the retention of a requested backup, for [volume.backUp] to complete.
func backupRequestOf(job *persistent.Job) *messages.BackUpDisk {
	if job.ClusterBackup {
		return &messages.BackUpDisk{ClusterBackup: &messages.ClusterBackup{Keep: job.ClusterKeep}}
	}
	return &messages.BackUpDisk{Keep: job.Keep}
}

// backUp completes request and returns the transfer that writes the backup.
func (v *volume) backUp(repository string, request *messages.BackUpDisk) transfer {
	node, longestPause := v.status.Node, v.options.LongestPause
	access := repositoryAccess{repository: repository, path: persistent.ClaimOf(v.pv), node: node}
	if request.Scheduled {
		longestPause, access.automatic = v.backups.Pause, v.backsUpAutomatically()
	}
	request.Disk, request.Volume, request.LongestPause = v.status.Disk, v.pv.Name, durationpb.New(longestPause)
	writers := v.scheduledPods()
	if v.hostPath != nil {
		writers = v.addHostPath(request)
	}
	for _, p := range writers {
		if hook, _ := persistent.HookOf(p); hook != nil {
			request.Hooks = append(request.Hooks, hook)
		}
	}
	return func(ctx context.Context) (_ *messages.Transfer, err error) {
		if err := v.checkRepository(repository); err != nil {
			return nil, err
		}
		if request.To, err = access.open(ctx, v.hub, v.disks); err != nil {
			return nil, err
		}
		return callNode(ctx, v.disks, node, messages.DisksClient.BackUpDisk, request)
	}
}

// recordBackup notes a backup in the status. It returns a warning event if the volume's node has all its backups.
func (v *volume) recordBackup(repository string, began time.Time) []command.Change {
	b, repositories := persistent.BackupRecord{Repository: repository, Time: began}, repositoriesIn(v.hub)
	if secret := repositories(repository); secret != nil {
		b.Location = persistent.LocationOf(secret)
	}
	v.status.RecordBackup(b, repositories)
	if repository == v.backups.Repository {
		v.status.BackupError = ""
	}
	if warning := v.status.BackupWarning(repositories); warning != "" {
		return []command.Change{v.event(corev1.EventTypeWarning, "BackupOnSameNode", "The volume is backed up, but %s", warning)}
	}
	return nil
}

// restore returns the transfer that writes a backup to the job's new disk.
func (v *volume) restore(job persistent.Job) transfer {
	return func(ctx context.Context) (*messages.Transfer, error) {
		from, err := openRepository(ctx, v.hub, v.disks, cmp.Or(job.Repository, v.backups.Repository), cmp.Or(job.Of, persistent.ClaimOf(v.pv)), job.Next.Node)
		if err != nil {
			return nil, err
		}
		if err := v.growForBackup(ctx, job, from); err != nil {
			return nil, err
		}
		return callNode(ctx, v.disks, job.Next.Node, messages.DisksClient.RestoreDisk, &messages.RestoreDisk{Disk: job.Next.Disk, From: from, Backup: job.Backup})
	}
}

// addFigures adds a transfer to a request's statistics.
func addFigures(f *persistent.Figures, t *messages.Transfer) {
	f.Backup, f.Moment, f.Bytes = t.Backup, t.Moment.AsTime(), t.Bytes
	f.Sent, f.Took, f.Paused = f.Sent+t.Sent, f.Took+t.Took.AsDuration(), t.Paused.AsDuration()
	f.Renamed = strings.Join(t.Renamed, ", ")
}
