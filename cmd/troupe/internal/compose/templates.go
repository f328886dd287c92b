package compose

import (
	"cmp"
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// Any change to a pod template replaces the pods. So [convert.Convert] returns the templates that earlier versions
// deployed, and a service gets the additions in this file and in mountguards.go only when "up" creates it or replaces it anyway.

// extendedAnnotation marks a pod template that [up.extendTemplate] has extended.
const extendedAnnotation = "compose.troupe.sh/extended"

// completeTemplates gives the plan's pod templates their final content.
func (u *up) completeTemplates(ctx context.Context) error {
	imageIDs, err := u.builtImageIDs(ctx)
	if err != nil {
		return err
	}
	forDependents := map[string]*corev1.PodTemplateSpec{} // by service: what its dependents restart for
	// Skipped dependencies count too, or a later "up" would compute other stamps, and replace the dependents again.
	for i := range u.withDependencies.Services {
		s := &u.withDependencies.Services[i]
		if u.isPlanned(s.Name) {
			s = plannedService(u.plan, s.Name)
		}
		u.omitProxyRestarts(s)
		if err := stampInputs(s, imageIDs[plannedImage(*s)], forDependents); err != nil {
			return err
		}
		template := templateOf(s.Workload)
		delete(template.Annotations, recreatedAnnotation) // a later "up" must not restart the dependents for it
		pin, err := u.completeTemplate(ctx, s)
		if err != nil {
			return fmt.Errorf("service %q: %w", s.Name, err)
		}
		if pin != "" {
			metav1.SetMetaDataAnnotation(&template.ObjectMeta, imageAnnotation, pin)
		}
		forDependents[s.Name] = template
	}
	return nil
}

// completeTemplate extends a service's template if it can, and returns the [imageAnnotation] that the service has
// after this command.
func (u *up) completeTemplate(ctx context.Context, s *convert.Service) (pin string, _ error) {
	if !u.isPlanned(s.Name) {
		return templateOf(cmp.Or(u.existing[keyOf(s.Workload)], s.Workload)).Annotations[imageAnnotation], nil
	}
	// The manifests of "convert" are lasting without being extended. Their pods would be replaced for losing that.
	if live := u.existing[keyOf(s.Workload)]; live != nil && isLasting(live) && !isExtended(live) {
		if err := u.makeLasting(ctx, s); err != nil {
			return "", err
		}
	}
	extend, err := u.canExtend(ctx, s)
	if err != nil {
		return "", err
	}
	if extend {
		err = u.extendTemplate(ctx, s)
	} else {
		u.postponeAddressChanges(s)
	}
	return templateOf(s.Workload).Annotations[imageAnnotation], err
}

// canExtend reports whether a service is new, is already extended, or is replaced anyway.
func (u *up) canExtend(ctx context.Context, s *convert.Service) (bool, error) {
	live := u.existing[keyOf(s.Workload)]
	if live == nil || isExtended(live) {
		return true, nil
	}
	if u.hasNewImage(s) {
		return true, nil
	}
	return u.changesTemplate(ctx, live, s.Workload)
}

// changesTemplate reports whether applying desired would replace the pods of live.
func (t *target) changesTemplate(ctx context.Context, live, desired *object) (bool, error) {
	if mustRecreate(live, desired) {
		return true, nil
	}
	updated, err := t.write(ctx, desired, dryRun) // adds the defaults, and the fields of other managers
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
	if err := u.pinImage(s); err != nil {
		return err
	}
	return setPodAnnotation(s.Workload, extendedAnnotation, "true")
}
