package compose

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/api/persistent"
)

// noteDeletedData names the command that recovers the project's deleted volumes, if their data is kept. used are
// PVCs that it mounts, such as external volumes.
func (t *target) noteDeletedData(ctx context.Context, used ...string) {
	kept, _ := t.client.KeptData(ctx, t.namespace) // a note must not fail the command
	var current, earlier []string
	for _, data := range kept {
		name := data.Claim.GetName()
		isUsed := data.Project == t.projectName || slices.Contains(used, name)
		switch {
		case !data.LastDeletion || !isUsed:
		case data.EarlierNamespace:
			earlier = append(earlier, name)
		default:
			current = append(current, name)
		}
	}
	note := func(claims []string, origin string, flags ...string) {
		if slices.Sort(claims); len(claims) > 0 {
			t.printLine(t.ErrOut, fmt.Sprintf("Note: the deleted data of PVC %s%s is kept: %q brings it back, and keeps any new data too.",
				strings.Join(claims, ", "), origin, persistent.UndeleteCommand(t.namespace, slices.Concat(claims, flags)...)))
		}
	}
	note(current, "")
	note(earlier, " from an earlier namespace of this name", "--earlier-namespace")
}

// plannedClaims returns the names of the PVCs that the selected services mount.
func (u *up) plannedClaims() (names []string) {
	for _, s := range u.plan.Services {
		names = append(names, claimsOf(templateOf(s.Workload).Spec)...)
	}
	return names
}
