// Package persistentvolumes manages Troupe's built-in volumes. One actor per PVC provisions
// its disk, and one actor per PersistentVolume handles all later operations. Both are Deciders
// in the control loop of package reconcile, and call the nodes to do the work. A third Decider backs
// up the cluster state to the same repositories as the volumes.
//
// An operation that replaces a volume's data (move, restore, import, failover) fills a new disk and
// then switches to it in one write. Until that write, the old disk is unchanged and
// authoritative.
package persistentvolumes

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// Config holds the settings and dependencies of a volume's actor.
type Config struct {
	Disks        Disks
	FetchImages  FetchImages   // nil: a move fetches no images
	Detection    time.Duration // how long the leader takes to mark a failed node as unreachable
	StateBackups StateBackups  // can reserve a repository
}

// New returns the Decider factory for the PersistentVolume with the given key.
func New(hub *journal.Hub, key api.Key, c Config) func(mailbox.Work) reconcile.Decider {
	return func(w mailbox.Work) reconcile.Decider {
		return &state{
			hub: hub, key: key, disks: c.Disks, fetchImages: c.FetchImages, failureDetectionTime: c.Detection, stateBackups: c.StateBackups,
			newID: w.NewUID, noSpaceAt: map[string]time.Time{},
		}
	}
}

// state is the in-memory state of a volume's actor.
type state struct {
	hub   *journal.Hub
	key   api.Key
	disks Disks
	newID func() types.UID
	tasks
	nodeDownSince     time.Time            // since when the volume's node is down, by the leader's clock
	failoverRequested time.Time            // the last automatic failover request
	mayHaveMounted    map[types.UID]bool   // the pods that may have had the volume mounted when a job blocked new ones; nil: not known yet
	noSpaceAt         map[string]time.Time // when each node last failed to create a copy's disk, for example for lack of space

	fetchImages  FetchImages
	stateBackups StateBackups

	renewal     renewal  // of the running import
	lastSearch  search   // the last result of findDisk
	hostWriters []string // the pods that the last backup request of a host path has named

	failureDetectionTime time.Duration
	standbyDownSince     time.Time // since when the node of the standby copy is down
	generationsCompared  bool      // compareGenerations has run since the volume's node was last down
	retentionCountedTo   time.Time // the start of the retention time that the status does not include yet
}

// volume is a built-in volume as one reconcile sees it. A step modifies status and saves it. Tasks run
// concurrently with the actor, so they must not read what steps modify.
type volume struct {
	*state
	pv      *corev1.PersistentVolume
	status  persistent.Status
	claim   *corev1.PersistentVolumeClaim // nil if the volume has no PVC
	options volumepolicy.Options
	backups volumepolicy.BackupPolicy
	pods    []*corev1.Pod // the non-terminal pods that use the PVC

	hostPath *persistent.HostPath // set if the volume only records a host path

	standbyVerified bool // set by verifyStandby
}

// read returns nil for a volume that is deleted, or is neither built-in nor the record of a host path.
func (s *state) read() (*volume, error) {
	o := journal.MustGet[*corev1.PersistentVolume](s.hub, "", s.key.Name)
	if o == nil {
		return nil, nil
	}
	if !persistent.Ours(o) {
		return s.readHostPath(o)
	}
	status, err := persistent.StatusOf(o)
	if err != nil {
		return nil, err
	}
	v := &volume{state: s, pv: o, status: status}
	var annotations map[string]string
	if ref := o.Spec.ClaimRef; ref != nil {
		if c := journal.MustGet[*corev1.PersistentVolumeClaim](s.hub, ref.Namespace, ref.Name); c != nil && c.UID == ref.UID {
			v.claim, v.pods, annotations = c, reconcile.NonTerminalPods(s.hub.Snapshot(), api.Claiming(api.KeyOf(c))), c.Annotations
		}
	}
	v.options, err = volumepolicy.OptionsOf(status.Parameters, annotations)
	v.backups = v.backupPolicy()
	return v, err
}

// Decide implements [reconcile.Decider].
func (s *state) Decide(now time.Time) reconcile.Decision {
	s.beginReconcile(now)
	if v, err := s.read(); v != nil && err == nil {
		s.exclusiveLanes = !v.nodeGuardsBackups()
		for _, step := range slices.Concat([]step{v.recordDefaultRepository}, v.steps(), []step{v.reportFailures}) {
			if changes := step(); changes != nil {
				return reconcile.Decision{Changes: changes}
			}
		}
	}
	return s.scheduleTasks()
}

// step returns the changes to write now. A step without changes may request a task instead.
type step func() []command.Change

// steps returns the steps for the volume's current phase. A reconcile ends at the first that returns
// changes.
func (v *volume) steps() []step {
	switch {
	case v.hostPath != nil:
		return v.hostPathSteps()
	case len(v.status.Former) > 0: // a job has replaced disks that must be kept
		return []step{v.retainFormerDisk}
	case v.status.Job != nil && v.status.Job.Verb == persistent.BackUp && v.claim != nil: // it must not delay the standby copy
		return append([]step{v.advanceJob}, v.boundSteps()...)
	case v.status.Handover.Job != "":
		return []step{v.completeHandover}
	case v.status.Job != nil: // a request, such as a move or a restore, is in progress
		return []step{v.advanceJob}
	case persistent.RequestOf(v.pv) != nil:
		return []step{v.acceptRequest}
	case v.claim != nil:
		return append(v.boundSteps(), v.runScheduledBackup)
	case v.pv.DeletionTimestamp != nil:
		return []step{v.finalize, v.removeDiscardedDisks}
	case v.pv.Status.Phase == corev1.VolumeReleased:
		return []step{v.expire, v.maintainStandby, v.trim, v.enforceQuota, v.removeDiscardedDisks}
	}
	return []step{v.removeDiscardedDisks}
}

// boundSteps returns the steps that maintain a volume with a PVC.
func (v *volume) boundSteps() []step {
	return []step{v.recordClaimMetadata, v.findDisk, v.activateFailover, v.verifyStandby, v.failOver, v.recordDiskSize, v.reserveSpace, v.grow, v.maintainStandby, v.removeDiscardedDisks}
}

// saveStatus returns the write of v.status to the PersistentVolume, followed by more.
func (v *volume) saveStatus(more ...command.Change) []command.Change {
	return append([]command.Change{command.Replace(v.pv, persistent.With(v.pv, v.status))}, more...)
}

// event records an Event on the PVC, where users look, or on the volume if it has no PVC.
func (v *volume) event(kind, reason, format string, args ...any) command.Change {
	about := api.Object(v.pv)
	if v.claim != nil {
		about = v.claim
	}
	return event(v.hub, about, kind, reason, fmt.Sprintf(format, args...), v.now)
}

// reportFailures records the most severe current failure in the status, and reports each new error in an
// event.
func (v *volume) reportFailures() (events []command.Change) {
	trouble, backupError := "", v.status.BackupError
	for _, kind := range bySeverity {
		op := v.taskByKind[kind]
		if op == nil || !op.wanted || op.err == nil {
			continue
		}
		if kind == backingUp {
			v.recordBackupError(v.backups.Repository, op.err)
		}
		if trouble = cmp.Or(trouble, failureReasons[kind]); !op.reported {
			op.reported = true
			events = append(events, v.failureEvent(kind, op.err))
		}
	}
	if v.expectsBackups() {
		v.reachedOrRequeue(v.backupDeadline())
	}
	if trouble == "" {
		trouble = v.explainBackup(v.now).GetCode()
	}
	if trouble == "" && v.standbyOverdue() {
		trouble = noRecentCopy
	}
	if trouble == "" && v.failoverInactive() != nil {
		trouble = "FailoverInactive"
	}
	if v.status.CopyNewer {
		trouble = dataRolledBack
	}
	if v.claim != nil && v.diskMissing() {
		trouble = dataMissing
	}
	if v.claim != nil && diskFailed(v.node(v.status.Node)) { // its pod may still look healthy
		trouble = liveness.DataDirectoryFailed
	}
	if trouble != v.status.Trouble || backupError != v.status.BackupError {
		v.status.Trouble = trouble
		return v.saveStatus(events...)
	}
	return events
}

func (v *volume) failureEvent(kind taskKind, err error) command.Change {
	return v.event(corev1.EventTypeWarning, failureReasons[kind], "The volume cannot be %s: %v", kind, err)
}

// recordClaimMetadata copies to the status what an undelete needs of the PVC, and notes a change of the backup schedule.
func (v *volume) recordClaimMetadata() []command.Change {
	status, options := &v.status, volumepolicy.RecordedAnnotations(v.claim.Annotations)
	v.retentionCountedTo = time.Time{}
	noRetention := status.Trimmed.IsZero() && status.Retention.Elapsed == 0 && status.Kept.Reason == ""
	sameMetadata := maps.Equal(status.Labels, v.claim.Labels) && maps.Equal(status.Annotations, options)
	if sameMetadata && noRetention && status.NamespaceUID == v.namespaceUID() {
		return nil
	}
	for _, name := range []string{"troupe.sh/backup-schedule", "troupe.sh/backup-to"} {
		if status.Annotations[name] != options[name] {
			status.Rescheduled, status.BackupError = v.now, ""
		}
	}
	status.Labels, status.Annotations, status.Trimmed, status.Retention = v.claim.Labels, options, time.Time{}, persistent.Retention{}
	status.NamespaceUID, status.Kept = v.namespaceUID(), persistent.Kept{}
	return v.saveStatus()
}

func (v *volume) node(name string) *corev1.Node {
	return journal.MustGet[*corev1.Node](v.hub, "", name)
}

// checkNodes returns an error if one of the nodes cannot be used.
func (v *volume) checkNodes(nodes ...string) error { return checkNodesAvailable(v.hub, nodes...) }

func checkNodesAvailable(hub *journal.Hub, nodes ...string) error {
	for _, name := range nodes {
		switch n := journal.MustGet[*corev1.Node](hub, "", name); {
		case n == nil:
			return fmt.Errorf("node %q does not exist: run \"troupe get nodes\" to list the nodes", name)
		case diskFailed(n):
			return fmt.Errorf("the disk of node %s has failed", name)
		case availabilityOf(n) != nodeReachable:
			return fmt.Errorf("node %s is unreachable", name)
		}
	}
	return nil
}

// scheduledPods returns the volume's pods that are bound to a node.
func (v *volume) scheduledPods() []*corev1.Pod {
	return slices.DeleteFunc(slices.Clone(v.pods), func(p *corev1.Pod) bool { return p.Spec.NodeName == "" })
}

// siblingVolumes returns the statuses of the other built-in volumes that the volume's pods use.
func (v *volume) siblingVolumes() (all []persistent.Status) {
	for _, p := range v.pods {
		for _, claim := range api.LastingClaimsOf(p) {
			if other := volumeOf(v.hub, claim); other != nil && other.Name != v.pv.Name && persistent.Ours(other) {
				s, _ := persistent.StatusOf(other) // that volume's actor reports the error
				all = append(all, s)
			}
		}
	}
	return all
}

// newPlace returns the location of a new disk on node, without creating the disk.
func (v *volume) newPlace(node string) persistent.Place {
	return persistent.Place{Node: node, Disk: "disk-" + string(v.newID())}
}
