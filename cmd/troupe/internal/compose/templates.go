package compose

import (
	"context"
	"fmt"

	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// Any change to a pod template replaces the pods. So [convert.Convert] returns the templates that earlier versions
// deployed, and a service gets the additions in this file only when "up" creates it or replaces it anyway.

// extendedAnnotation marks a pod template that [up.extendTemplate] has extended.
const extendedAnnotation = "compose.troupe.sh/extended"

// completeTemplates gives the plan's pod templates their final content.
func (u *up) completeTemplates(ctx context.Context) error {
	imageIDs, err := u.builtImageIDs(ctx)
	if err != nil {
		return err
	}
	if err := stampInputs(u.plan, imageIDs); err != nil {
		return err
	}
	for i := range u.plan.Services {
		s := &u.plan.Services[i]
		extend, err := u.canExtend(ctx, s)
		if err == nil && extend {
			err = u.extendTemplate(ctx, s)
		}
		if err != nil {
			return fmt.Errorf("service %q: %w", s.Name, err)
		}
	}
	return nil
}

// canExtend reports whether a service is new, is already extended, or is replaced anyway.
func (u *up) canExtend(ctx context.Context, s *convert.Service) (bool, error) {
	live := u.existing[keyOf(s.Workload)]
	if live == nil || isExtended(live) || mustRecreate(live, s.Workload) {
		return true, nil
	}
	updated, err := u.write(ctx, s.Workload, dryRun) // adds the defaults, and the fields of other managers
	if err != nil {
		return false, err
	}
	return !equality.Semantic.DeepEqual(templateOf(live), templateOf(updated)), nil
}

func isExtended(workload *object) bool {
	return templateOf(workload).Annotations[extendedAnnotation] != ""
}

// extendTemplate must give the same result in each run with the same files and images.
func (u *up) extendTemplate(ctx context.Context, s *convert.Service) error {
	if err := u.makeLasting(ctx, s); err != nil {
		return err
	}
	return setPodAnnotation(s.Workload, extendedAnnotation, "true")
}
