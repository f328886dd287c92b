package persistentvolumes

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// Health derives the health of state backups from the stored state. It is nil if none are configured.
func (c StateBackups) Health(hub *journal.Hub, now time.Time) *Health {
	b := &stateBackup{hub: hub, config: c}
	return b.health(b.repository(), now)
}

func (b *stateBackup) health(secret *corev1.Secret, now time.Time) *Health {
	c := b.config
	// An unusable repository is a failure only if the configuration names it. Otherwise backups are not set up.
	switch writable := checkWritable(c.Repository, secret) == nil; {
	case c.Interval == 0, !writable && c.Repository == "":
		return nil
	case !writable:
		return &Health{Failing: true}
	}
	repoStatus := persistent.RepositoryStatusOf(secret)
	due := secret.CreationTimestamp.Time
	// Attached is when a location with existing state backups was added. The cluster is then probably about to be
	// restored, so the next backup is due only after a full interval.
	if last := latest(repoStatus.StateBackedUp, repoStatus.Attached); !last.IsZero() {
		due = last.Add(c.Interval)
	} else if op := b.taskByKind[backingUp]; op != nil { // the first backup, possibly to a new location of an old repository
		due = latest(due, op.began)
	}
	return &Health{
		LastSuccess: repoStatus.StateBackedUp,
		Failing:     repoStatus.StateError != "" || repoStatus.ImagesError != "" || b.isRemoved(persistent.NodeOf(repoStatus.Location)),
		Overdue:     now.After(due.Add(gracePeriod(c.Interval))),
	}
}

// isRemoved reports whether host, the node of a repository or "", is not in the cluster.
func (b *stateBackup) isRemoved(host string) bool {
	// The leader reaches its own directory even before it has registered its Node.
	return host != "" && host != b.node && journal.MustGet[*corev1.Node](b.hub, "", host) == nil
}

// Explain implements [reconcile.Explainer]. The subject of its texts is "state backup".
func (b *stateBackup) Explain(_ api.Key, now time.Time) *messages.Reason {
	secret := b.repository()
	h := b.health(secret, now)
	if h == nil {
		return why.Done(`is not configured, so the cluster state is stored only on the servers: add a writable repository with "troupe volume repository default LOCATION"`)
	}
	if err := checkWritable(b.config.Repository, secret); err != nil {
		return why.Stuck(catalog.StateBackupFailed, "fails: %v", err)
	}
	s := persistent.RepositoryStatusOf(secret)
	name := persistent.RepositoryName(secret)
	last := lastBackupText(h.LastSuccess)
	host := persistent.NodeOf(s.Location)
	node := journal.MustGet[*corev1.Node](b.hub, "", host)
	var r *messages.Reason
	switch {
	case b.isRemoved(host):
		r = why.Stuck(catalog.StateBackupFailed, `cannot reach repository %s, because node %s is not in the cluster: join that node again, or copy the directory to another node and run "troupe volume repository %s NODE:/DIRECTORY"`, name, host, name)
	case s.StateError != "":
		r = why.Stuck(catalog.StateBackupFailed, "to repository %s fails: %s; %s. Correct the cause, and it is retried within %s", name, s.StateError, last, retryMax)
	case h.Overdue:
		r = why.Stuck(catalog.StateBackupOverdue, `to repository %s is overdue, and %s: check that the repository responds with "troupe snapshot backups"`, name, last)
	case s.ImagesError != "":
		r = why.Stuck(catalog.ImageBackupFailed, "in repository %s lacks cluster images: %s. Correct the cause, and the next backup includes them", name, s.ImagesError)
	default:
		return why.Done("uses repository %s, and %s", name, last)
	}
	if node != nil && availabilityOf(node) != nodeReachable {
		why.For(r, why.Object(api.KeyOf(node))) // adds the repository's node to r as a cause
	}
	return r
}
