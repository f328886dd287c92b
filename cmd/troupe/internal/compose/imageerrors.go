package compose

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// This file decides whether an unavailable image stops the command. A service that keeps its pods needs no image, so
// a registry or node that is down must not block the updates of other services.

// handleImageError returns the errors that stop the command whatever it would change.
func (u *up) handleImageError(s convert.Service, err error) error {
	if errors.Is(err, errCannotResolve) && u.pull != pullAlways {
		u.warn("service %q: %v", s.Name, err)
		return nil
	}
	err = fmt.Errorf("service %q: image %s: %w", s.Name, plannedImage(s), err)
	_, isUnpublished := errors.AsType[registryError](err)
	if u.onlyPulls && isUnpublished && u.canBuild(plannedImage(s)) {
		u.imageErrors[s.Name] = err
		return nil
	}
	isNew := u.existing[keyOf(s.Workload)] == nil
	if policy, _ := u.pullPolicyOf(s); isNew || policy == corev1.PullAlways {
		return err
	}
	u.imageErrors[s.Name] = err
	return nil
}

func (u *up) canBuild(image string) bool {
	return slices.ContainsFunc(u.plan.Builds, func(b convert.Build) bool { return b.Image == image })
}

// checkImageErrors returns the [up.imageErrors] of the images that new pods need, and warns of the others. An error
// counts for all services with that image, or an app could be updated without its migration.
func (u *up) checkImageErrors(ctx context.Context) error {
	if len(u.imageErrors) == 0 {
		return nil
	}
	needed, err := u.imagesOfChangedServices(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for _, s := range u.plan.Services {
		if err := u.imageErrors[s.Name]; needed.Has(plannedImage(s)) {
			errs = append(errs, err)
		} else if err != nil {
			u.warn("%s; the service stays as it is", strings.ReplaceAll(err.Error(), "\n", "; "))
		}
	}
	return errors.Join(errs...)
}

// imagesOfChangedServices needs the plan's final pod templates.
func (u *up) imagesOfChangedServices(ctx context.Context) (_ sets.Set[string], err error) {
	images := sets.New[string]()
	for _, s := range u.plan.Services {
		changes := true
		if live := u.existing[keyOf(s.Workload)]; live != nil {
			if changes, err = u.deletesPods(ctx, live); err != nil {
				return nil, fmt.Errorf("%s: %w", keyOf(live), err)
			}
		}
		if changes {
			images.Insert(plannedImage(s))
		}
	}
	return images, nil
}
