package persistentvolumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/advice"
	"github.com/troupe-sh/troupe/messages"
)

// This file handles the record of a [persistent.HostPath]. It shares a volume's steps for backups, and has a restore of
// its own. No other step applies to it, so its files are never deleted, moved or copied.

// readHostPath returns nil unless o is a record.
func (s *state) readHostPath(o *corev1.PersistentVolume) (_ *volume, err error) {
	h := persistent.HostPathOf(o)
	if h == nil || o.DeletionTimestamp != nil {
		return nil, nil
	}
	v := &volume{state: s, pv: o, hostPath: h}
	if v.status, err = persistent.StatusOf(o); err != nil {
		return nil, err
	}
	for _, p := range reconcile.NonTerminalPods(s.hub.Snapshot(), api.OnNode(v.status.Node)) {
		if mounted, _ := h.IsMountedBy(p); mounted && p.Namespace == o.Spec.ClaimRef.Namespace {
			v.pods = append(v.pods, p)
		}
	}
	v.options, err = volumepolicy.OptionsOf(nil, o.Annotations)
	v.backups = v.backupPolicy()
	return v, err
}

func (v *volume) hostPathSteps() []step {
	switch job := v.status.Job; {
	case job != nil && job.Verb == persistent.Restore:
		return []step{v.advanceHostRestore}
	case job != nil:
		return []step{v.advanceJob}
	case persistent.RequestOf(v.pv) != nil:
		return []step{v.acceptHostRequest}
	}
	return []step{v.recordHostOptions, v.skipRemovedProject, v.runScheduledBackup}
}

func (v *volume) recordHostOptions() []command.Change {
	options := volumepolicy.OptionsIn(v.pv.Annotations)
	if maps.Equal(v.status.Annotations, options) {
		return nil
	}
	v.status.Annotations, v.status.Rescheduled, v.status.BackupError = options, v.now, ""
	return v.saveStatus()
}

// skipRemovedProject lets a scheduled backup pass if the user has removed both the project and its files.
func (v *volume) skipRemovedProject() []command.Change {
	if op := v.taskByKind[backingUp]; op == nil || status.Code(op.err) != codes.NotFound || v.projectHasWorkloads() {
		return nil
	}
	delete(v.taskByKind, backingUp)
	v.status.Scheduled, v.status.BackupError = v.now, ""
	return v.saveStatus()
}

func (v *volume) projectHasWorkloads() bool {
	namespace := v.pv.Spec.ClaimRef.Namespace
	return slices.ContainsFunc(slices.Concat(v.hub.List("deployments.apps", namespace), v.hub.List("jobs.batch", namespace)), func(r *journal.Record) bool {
		o := reconcile.Object(r)
		return composelabels.IsManaged(o) && o.GetLabels()[composelabels.Project] == v.hostPath.Project
	})
}

// addHostPath makes request a backup of the host path, and returns the pods that write there.
func (v *volume) addHostPath(request *messages.BackUpDisk) []*corev1.Pod {
	request.HostPath = v.hostPath.Message(persistent.ClaimOf(v.pv))
	writers := slices.DeleteFunc(slices.Clone(v.pods), func(p *corev1.Pod) bool {
		_, writable := v.hostPath.IsMountedBy(p)
		return !writable
	})
	for _, p := range writers {
		request.Writers = append(request.Writers, string(p.UID))
	}
	// A running backup would not pause a pod that has started since, so it starts again.
	if slices.ContainsFunc(request.Writers, func(uid string) bool { return !slices.Contains(v.hostWriters, uid) }) {
		maps.DeleteFunc(v.taskByKind, func(kind taskKind, op *task) bool { return kind.isBackup() && op == v.backupLane.current })
	}
	v.hostWriters = request.Writers
	return writers
}

func (v *volume) acceptHostRequest() []command.Change {
	job := &persistent.Job{Request: *persistent.RequestOf(v.pv), Began: v.now}
	v.status.Job = job
	if job.Verb == persistent.BackUp {
		return v.saveStatus()
	}
	job.Next.Node = cmp.Or(job.Node, v.status.Node)
	if err := v.checkHostRestore(job); err != nil {
		return v.finishJob(err)
	}
	return v.saveStatus()
}

func (v *volume) checkHostRestore(job *persistent.Job) error {
	from, to := v.status.Node, job.Next.Node
	switch {
	case job.Verb != persistent.Restore:
		return errors.New("a host path can only be backed up and restored")
	case job.Of != "" && job.Of != persistent.ClaimOf(v.pv):
		return errors.New("a host path can be restored only from its own backups")
	case v.node(from) == nil && to == from:
		return fmt.Errorf("its node %s is no longer in the cluster: choose another with --to", from)
	case v.node(from) != nil && to != from:
		return fmt.Errorf("its services stay on node %s while that is in the cluster: omit --to, or delete the node if it is lost", from)
	}
	for _, p := range v.pods {
		if metav1.GetControllerOf(p) == nil && p.DeletionTimestamp == nil && !job.OnlyMissing {
			return fmt.Errorf("pod %s must be stopped and has no controller to re-create it: delete the pod first", p.Name)
		}
	}
	return nil
}

// advanceHostRestore has the node replace the files, and then replaces the pods. Until they terminate, they keep
// using the previous files, which have only been renamed.
func (v *volume) advanceHostRestore() []command.Change {
	job := v.status.Job
	if job.Filled {
		return v.replaceHostPods(job)
	}
	if r := persistent.RequestOf(v.pv); r == nil || r.ID != job.ID {
		return v.finishJob(errors.New("the request was canceled"))
	}
	if err := v.checkNodes(job.Next.Node); err != nil {
		return v.finishJob(err)
	}
	return v.runTransfer(job, "fill", v.restoreHostPath(*job), func() []command.Change {
		job.Filled, job.Stopped, v.mayHaveMounted = true, v.now, nil
		v.status.Node = job.Next.Node
		return v.saveStatus()
	})
}

func (v *volume) restoreHostPath(job persistent.Job) transfer {
	claim, repository := persistent.ClaimOf(v.pv), cmp.Or(job.Repository, v.backups.Repository)
	request := &messages.RestoreDisk{Disk: v.status.Disk, Backup: job.Backup, HostPath: v.hostPath.Message(claim), OnlyMissing: job.OnlyMissing}
	return func(ctx context.Context) (_ *messages.Transfer, err error) {
		if request.From, err = openRepository(ctx, v.hub, v.disks, repository, claim, job.Next.Node); err != nil {
			return nil, err
		}
		return callNode(ctx, v.disks, job.Next.Node, messages.DisksClient.RestoreDisk, request)
	}
}

// replaceHostPods finishes a restore. The files are in place, so a pod that does not terminate is no failure.
func (v *volume) replaceHostPods(job *persistent.Job) (changes []command.Change) {
	pods := v.mountingPods()
	if job.OnlyMissing || len(pods) == 0 || v.reachedOrRequeue(job.Stopped.Add(stopMargin)) {
		return v.finishJob(nil)
	}
	for _, p := range pods {
		if p.DeletionTimestamp == nil {
			changes = append(changes, v.evict(p))
		}
	}
	return changes
}

// routeToHostPaths returns the records that a change of p can affect.
func routeToHostPaths(hub *journal.Hub, p *corev1.Pod) (keys []api.Key) {
	if !composelabels.IsManaged(p) || len(persistent.HostPathsOf(&p.Spec)) == 0 {
		return nil
	}
	return slices.DeleteFunc(keysOf(hub, api.Volumes), func(key api.Key) bool { return !persistent.IsHostPathRecord(key.Name) })
}

// commandArguments returns what names the PVC or the host path in a command.
func (v *volume) commandArguments() string {
	name := v.pv.Spec.ClaimRef.Name
	if h := v.hostPath; h != nil && len(h.Files) > 0 {
		name = advice.QuoteUntrusted(path.Join(h.Root(), h.Files[0]))
	} else if h != nil {
		name = advice.QuoteUntrusted(h.Root())
	}
	return "-n " + v.pv.Spec.ClaimRef.Namespace + " " + name
}

func (v *volume) explainHostPath(now time.Time) *messages.Reason {
	subject := fmt.Sprintf("stands for %s on node %s", v.hostPath, v.status.Node)
	switch job, backup := v.status.Job, v.explainBackup(now); {
	case job != nil && (job.Verb != persistent.BackUp || backup == nil):
		return why.Since(v.explainJob(job), job.Began, time.Time{})
	case v.backups.Schedule == nil && v.status.BackedUp.IsZero():
		return why.Done("%s, which is not backed up: %s", subject, v.backups.Exemption())
	case v.node(v.status.Node) == nil:
		return why.Stuck(catalog.VolumeNodeLost, "%s, which is no longer in the cluster: run %s, or delete this volume if you do not need the files",
			subject, phrase.AdminCommand("troupe volume restore --missing"))
	case backup != nil:
		why.Append(backup, "; it %s", subject)
		return backup
	}
	return why.Done("%s; %s", subject, lastBackupText(v.lastBackupTime()))
}
