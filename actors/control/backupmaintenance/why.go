package backupmaintenance

import (
	"slices"
	"time"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/internal/maintenance"
	"github.com/troupe-sh/troupe/messages"
)

// problemAfter is how many attempts with the same result make a problem.
var problemAfter = map[maintenance.Result]int{
	maintenance.Failed:    3,
	maintenance.Postponed: 48, // two days
	maintenance.Skipped:   30, // days; longer than it takes to succeed another cluster as the owner
}

func isProblem(r maintenance.Record) bool {
	limit, found := problemAfter[r.Result]
	return found && r.Repeats >= limit
}

// Explain implements [reconcile.Explainer]. The subject of its texts is "backup maintenance". Repositories usually
// share a cause, so it describes only one.
func (m *maintainer) Explain(_ api.Key, now time.Time) *messages.Reason {
	problems := slices.DeleteFunc(findTargets(m.hub), func(t target) bool { return !isProblem(t.record) })
	if len(problems) == 0 {
		return why.Done("has no problem")
	}
	t := slices.MinFunc(problems, func(a, b target) int { return a.record.Maintained.Compare(b.record.Maintained) })
	code, state := catalog.BackupMaintenanceOverdue, "is overdue"
	if t.record.Result == maintenance.Failed {
		code, state = catalog.BackupMaintenanceFailed, "keeps failing"
	}
	r := why.Stuck(code, "of %s in repository %s %s, so expired backups keep their space: %s", t.record.Path, persistent.RepositoryName(t.secret), state, t.record.Cause)
	if len(problems) > 1 {
		why.Append(r, `. "troupe volume repository" lists %d more`, len(problems)-1)
	}
	r.NextTry = why.Time(t.dueTime(now))
	return r
}
