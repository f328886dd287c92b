package compose

import (
	"context"
	"fmt"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// protections returns what earlier runs have set for the project's PVCs, by name.
func (u *up) protections() map[string]convert.Protection {
	all := map[string]convert.Protection{}
	for _, claim := range ofKind(u.owned, kindPVC) {
		all[claim.GetName()] = convert.ProtectionOf(claim)
	}
	return all
}

// endFailovers removes the annotation for the failover that the files have ended. Applying the PVC leaves it if it
// has a second owner, as after an undelete.
func (u *up) endFailovers(ctx context.Context, claims []*object) error {
	earlier := u.protections()
	for _, claim := range claims {
		if !earlier[claim.GetName()].FailsOver() || claim.GetAnnotations()[convert.FailoverAnnotation] != "" {
			continue
		}
		if err := u.patch(ctx, claim, fmt.Sprintf(`{"metadata": {"annotations": {%q: null}}}`, convert.FailoverAnnotation)); err != nil {
			return err
		}
	}
	return nil
}
