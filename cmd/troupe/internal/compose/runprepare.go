package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// prepare creates what the pod needs and the cluster lacks. Unlike "up", it updates and removes nothing.
func (r *oneOff) prepare(ctx context.Context) error {
	if err := r.planNeeds(ctx); err != nil {
		return err
	}
	namespace, isNew, err := r.checkNamespace(ctx)
	if err != nil {
		return err
	}
	builds, buildErr := r.planBuilds(ctx)
	if err := errors.Join(buildErr, r.checkSingleWriter(ctx), r.checkVolumesAreCurrent(), r.preflight(ctx, namespace, isNew)); err != nil {
		return fmt.Errorf("service %q cannot run, and nothing was changed:\n%w", r.service, err)
	}
	if err := r.completePlan(ctx, builds, isNew); err != nil {
		return err
	}
	if err := r.imageErrors[r.service]; err != nil {
		return err
	}
	// As in Docker, the pod itself gets new VOLUMEs.
	missing := filter(r.plan.Services, func(s convert.Service) bool { return s.Name != r.service && r.liveWorkload(s.Name) == nil })
	if err := r.planImageVolumes(ctx, missing, isNew); err != nil {
		return err
	}
	if err := r.guardUpdatedMounts(ctx, missing); err != nil {
		return err
	}
	if isNew {
		if err := r.createNamespace(ctx, namespace); err != nil {
			return err
		}
	}
	r.warnOfOrphans(r.file, r.stayingOrphans(), "up")
	claims, shared := partition(filter(r.plan.Shared, r.isMissing), kindPVC)
	if err := r.provideVolumes(ctx, claims); err != nil {
		return err
	}
	if err := r.applyAll(ctx, shared); err != nil {
		return err
	}
	return r.startDependencies(ctx)
}

// planNeeds plans the service and its dependencies as "up" would, so that a later "up" replaces none of them.
func (r *oneOff) planNeeds(ctx context.Context) error {
	whole, err := r.planProject(ctx)
	if err != nil {
		return err
	}
	if r.noDeps {
		plannedService(whole, r.service).DependsOn = nil
	}
	if err := r.planServices(ctx, whole, []string{r.service}); err != nil {
		return err
	}
	for i := range r.plan.Builds {
		r.plan.Builds[i].Always = false // a push would change the image of existing services
	}
	for _, s := range r.plan.Services {
		if s.Name != r.service && r.liveWorkload(s.Name) != nil {
			r.leftAlone = append(r.leftAlone, s.Name)
		}
	}
	for _, warning := range r.file.Warnings {
		r.warn("%s", warning)
	}
	return nil
}

// plannedService returns a service that the plan is known to have.
func plannedService(plan *convert.Plan, name string) *convert.Service {
	return &plan.Services[slices.IndexFunc(plan.Services, func(s convert.Service) bool { return s.Name == name })]
}

func (r *oneOff) isMissing(planned *object) bool {
	live := r.existing[keyOf(planned)]
	return live == nil || awaitsImport(live)
}

// liveWorkload returns a service's Deployment or Job, whichever kind the file calls for now, or nil.
func (r *oneOff) liveWorkload(service string) *object {
	name := convert.Name(service)
	return cmp.Or(r.existing[key{kindDeployment, name}], r.existing[key{kindJob, name}])
}

// checkSingleWriter fails if the pod would be a second server on a service's data. A lock file with a process ID,
// such as PostgreSQL's, does not keep out another container.
func (r *oneOff) checkSingleWriter(ctx context.Context) error {
	live := r.existing[key{kindDeployment, convert.Name(r.service)}]
	hasOwnCommand := len(r.command) > 0 || r.entrypoint != nil
	if live == nil || hasOwnCommand {
		return nil
	}
	pods, err := r.activePods(ctx, live)
	if err != nil {
		return err
	}
	isUp := len(filter(pods, isStopped)) < len(pods) || sleep.Asleep(live)
	for _, v := range r.file.Services[r.service].Volumes {
		holdsData := !v.ReadOnly && v.Type != types.VolumeTypeTmpfs
		if isUp && holdsData {
			return fmt.Errorf(`it is already up, and a second instance could damage the data in %s: specify a command, or use "troupe compose exec"`, v.Target)
		}
	}
	return nil
}

// checkVolumesAreCurrent fails if the file gives an existing service a new PVC. The service's data may have to be
// copied there, which is safe only while "up" replaces it.
func (r *oneOff) checkVolumesAreCurrent() error {
	for _, claim := range filter(ofKind(r.plan.Shared, kindPVC), r.isMissing) {
		for _, s := range r.plan.Services {
			mounts := slices.Contains(claimsOf(templateOf(s.Workload).Spec), claim.GetName())
			if mounts && r.liveWorkload(s.Name) != nil {
				return fmt.Errorf(`service %q does not have the volume %s yet: run "troupe compose up" first`, s.Name, claim.GetName())
			}
		}
	}
	return nil
}

// startDependencies starts the missing and stopped dependencies, and waits until the service itself may start.
func (r *oneOff) startDependencies(ctx context.Context) error {
	for _, s := range r.plan.Services {
		if s.Name == r.service {
			continue
		}
		if live := r.liveWorkload(s.Name); live != nil {
			if err := r.startInPlace(ctx, live); err != nil {
				return fmt.Errorf("start service %q: %w", s.Name, err)
			}
			continue
		}
		if err := r.awaitDependencies(ctx, s); err != nil {
			return err
		}
		if err := r.applyAll(ctx, append(slices.Clone(s.Objects), s.Workload)); err != nil {
			return err
		}
		if s.MayComplete && r.await(ctx, s, started) == nil { // its dependents report a failure
			r.stopIfExited(ctx, s)
		}
	}
	return r.awaitDependencies(ctx, *plannedService(r.plan, r.service))
}

func (r *oneOff) awaitDependencies(ctx context.Context, s convert.Service) error {
	for _, d := range s.DependsOn {
		dependency := *plannedService(r.plan, d.Service)
		dependency.Workload = cmp.Or(r.liveWorkload(d.Service), dependency.Workload)
		switch err := r.await(ctx, dependency, cmp.Or(conditionsInFile[d.Condition], started)); {
		case err != nil && d.Required:
			return err
		case err != nil:
			r.warn("service %q starts without its optional dependency %q, which has failed", s.Name, d.Service)
		}
	}
	return nil
}
