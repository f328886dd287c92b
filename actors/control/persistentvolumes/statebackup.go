package persistentvolumes

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// StateBackups configures the backups of the cluster state.
type StateBackups struct {
	Interval   time.Duration // 0 turns them off
	Keep       int
	Repository string // empty: see [persistent.StateRepository]

	NoRepository bool // the state goes only to a repository that a request names
}

// NewStateBackup returns the Decider that backs up the cluster state from node, the leader.
// It records each result on the repository's Secret, so the schedule survives a change of leader.
func NewStateBackup(hub *journal.Hub, node string, c StateBackups, disks Disks) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider {
		return &stateBackup{hub: hub, node: node, config: c, disks: disks}
	}
}

type stateBackup struct {
	hub    *journal.Hub // this node's replica of the cluster state
	node   string
	config StateBackups
	disks  Disks // calls the nodes' disk service
	tasks        // tracks the disk calls, which run in the background
}

// Decide implements [reconcile.Decider].
func (b *stateBackup) Decide(now time.Time) reconcile.Decision {
	b.beginReconcile(now)
	secret := b.repository()
	cluster := journal.MustGet[*corev1.Namespace](b.hub, "", metav1.NamespaceSystem) // its UID identifies the cluster
	if secret != nil && cluster != nil {
		if changes := b.backUpIfDue(secret, string(cluster.UID)); changes != nil {
			return reconcile.Decision{Changes: changes}
		}
	}
	return b.scheduleTasks()
}

// repository returns the Secret that defines the backup repository for the cluster state, or nil.
func (b *stateBackup) repository() *corev1.Secret {
	if b.config.Repository != "" {
		return repositoriesIn(b.hub)(b.config.Repository)
	}
	return persistent.StateRepository(allRepositories(b.hub))
}

// backUpIfDue requests a backup once the interval has passed, and returns the writes that record its
// outcome.
func (b *stateBackup) backUpIfDue(secret *corev1.Secret, cluster string) []command.Change {
	repoStatus := persistent.RepositoryStatusOf(secret)
	name := persistent.RepositoryName(secret)
	last := repoStatus.StateBackedUp
	// Attached is set if the repository already held state backups when it was added. The first backup then waits
	// a full interval, because the cluster is probably about to be restored.
	if repoStatus.Attached.After(last) {
		last = repoStatus.Attached
	}
	clockWasWrong := last.After(b.now.Add(b.config.Interval))
	if repoStatus.ReadOnly || !clockWasWrong && !b.reachedOrRequeue(last.Add(b.config.Interval)) {
		return nil
	}
	settings := settingsOf(secret) // new credentials end the backoff
	keep := int32(b.config.Keep)
	if !last.IsZero() {
		keep = backupsToKeep(keep, last.Add(b.config.Interval), b.now)
	}
	done, op := ensureTask(&b.tasks, backingUp, fmt.Sprint(secret.UID, settings, last), func(ctx context.Context) (*messages.Transfer, error) {
		return b.write(ctx, name, &messages.BackUpState{ClusterUid: cluster, Keep: keep})
	})
	var report command.Change
	switch {
	case done != nil:
		repoStatus.Initialized = true
		repoStatus.Attached = time.Time{}
		repoStatus.StateBackedUp = op.began
		repoStatus.StateError = ""
		report = event(b.hub, secret, corev1.EventTypeNormal, "StateBackedUp", "The cluster state was written to repository "+name+" and verified", b.now)
		repoStatus.ImagesError = fmt.Sprintf("%.800s", done.ImagesError)
		if repoStatus.ImagesError != "" {
			report = event(b.hub, secret, corev1.EventTypeWarning, "ImageBackupFailed", "The cluster state was written to repository "+name+", but not all cluster images: "+repoStatus.ImagesError, b.now)
		}
	case op.err != nil && !op.reported:
		op.reported = true
		repoStatus.StateError = op.err.Error()
		report = event(b.hub, secret, corev1.EventTypeWarning, "StateBackupFailed", fmt.Sprintf("The cluster state cannot be backed up to repository %s: %v", name, op.err), b.now)
	default:
		return nil
	}
	updated := secret.DeepCopy()
	persistent.SetRepositoryStatus(updated, repoStatus)
	return []command.Change{command.Replace(secret, updated), report}
}

// write completes request, and has the leader's disk service write the backup to the named repository.
func (b *stateBackup) write(ctx context.Context, repository string, request *messages.BackUpState) (_ *messages.Transfer, err error) {
	if request.To, err = openRepository(ctx, b.hub, b.disks, repository, persistent.StatePath, b.node); err != nil {
		return nil, err
	}
	if request.ImagesTo, err = openRepository(ctx, b.hub, b.disks, repository, persistent.ImagesPath, b.node); err != nil {
		return nil, err
	}
	return callNode(ctx, b.disks, b.node, messages.DisksClient.BackUpState, request)
}
