// Package repolock keeps the backups and the maintenance of a Kopia repository from overlapping. Kopia's own lock is
// local to a process. Both start on the leader, whichever node runs them, so the leader holds the locks.
package repolock

import (
	"context"

	"github.com/troupe-sh/troupe/internal/usage"
	"github.com/troupe-sh/troupe/messages"
)

// State is the subject of the repositories of the cluster state and its images. A PVC's is its NAMESPACE/NAME.
const State = "state"

// Locks has a lock for each subject in each backup location. Its zero value is ready for use.
type Locks struct{ held usage.Ledger[key, int] }

type key struct{ endpoint, bucket, root, subject string }

// Lock takes the lock of a subject in the location of r. It fails only if ctx ends first.
func (l *Locks) Lock(ctx context.Context, r *messages.Repository, subject string) (unlock func(), err error) {
	k := key{r.GetBucket().GetEndpoint(), r.GetBucket().GetName(), r.GetRoot().GetPath(), subject}
	if err := l.held.Acquire(ctx, k, 1, usage.Limit[int]{PerOwner: 1}); err != nil {
		return nil, err
	}
	return func() { l.held.Release(k, 1) }, nil
}
