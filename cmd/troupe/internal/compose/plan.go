package compose

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
)

// newPlan translates a project on this computer's disk, and records its stop order.
func newPlan(p *project.Project, o convert.Options) (*convert.Plan, error) {
	o.Files = project.Disk{}
	plan, err := convert.Convert(p, o)
	if err != nil {
		return nil, err
	}
	for _, s := range plan.Services {
		var names []string
		for _, d := range s.DependsOn {
			names = append(names, convert.Name(d.Service))
		}
		if len(names) > 0 {
			setAnnotation(s.Workload, dependsOnAnnotation, strings.Join(names, ","))
		}
	}
	return plan, nil
}

// selectServices returns the part of a plan that the named services and their dependencies need. No names select all.
func selectServices(whole *convert.Plan, names []string) *convert.Plan {
	if len(names) == 0 {
		return whole
	}
	selected := sets.New(names...)
	for _, s := range slices.Backward(whole.Services) {
		if !selected.Has(s.Name) {
			continue
		}
		for _, d := range s.DependsOn {
			selected.Insert(d.Service)
		}
	}
	return narrowPlan(whole, selected)
}

// narrowPlan returns the part of a plan that the selected services themselves need.
func narrowPlan(whole *convert.Plan, selected sets.Set[string]) *convert.Plan {
	part := *whole
	part.Services = filter(whole.Services, func(s convert.Service) bool { return selected.Has(s.Name) })
	workloads, images, mounted := sets.New[string](), sets.New[string](), sets.New[string]()
	for _, s := range part.Services {
		workloads.Insert(s.Workload.GetName())
		pod := templateOf(s.Workload).Spec
		mounted.Insert(claimsOf(pod)...)
		for _, c := range pod.Containers {
			images.Insert(c.Image)
		}
	}
	part.Builds = filter(whole.Builds, func(b convert.Build) bool { return images.Has(b.Image) })
	part.Imports = filter(whole.Imports, func(i convert.Import) bool { return mounted.Has(i.PVC) })
	part.External = filter(whole.External, func(r convert.Reference) bool { return r.Kind != kindPVC || mounted.Has(r.Name) })
	part.Shared = filter(whole.Shared, func(o *object) bool {
		if o.GetKind() == kindPVC {
			return mounted.Has(o.GetName())
		}
		return serviceOf(o) == "" || workloads.Has(serviceOf(o))
	})
	return &part
}

// isPlanned is false for a dependency that --no-deps skips.
func (u *up) isPlanned(service string) bool {
	return slices.ContainsFunc(u.plan.Services, func(s convert.Service) bool { return s.Name == service })
}

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(v) })
}

// obsoleteObjects returns those of the project's objects that plan replaces. They never include a PVC, or an object
// that a service outside the plan may need, unless that service is removed.
func obsoleteObjects(plan *convert.Plan, owned []*object, isRemoved func(service string) bool) []*object {
	planned := indexByKey(plan.Objects())
	isLeftAlone := func(o *object) bool {
		name := serviceOf(o)
		if name == "" || planned[key{kindDeployment, name}] != nil || planned[key{kindJob, name}] != nil {
			return false
		}
		return !isRemoved(name)
	}
	keepShared := slices.ContainsFunc(owned, isLeftAlone)
	return filter(owned, func(o *object) bool {
		switch {
		case o.GetKind() == kindPVC, planned[keyOf(o)] != nil:
			return false
		case slices.Contains(plan.External, convert.Reference{Kind: o.GetKind(), Name: o.GetName()}):
			return false
		case serviceOf(o) == "":
			return !keepShared
		}
		return !isLeftAlone(o)
	})
}

func setPodAnnotation(workload *object, name, value string) error {
	return unstructured.SetNestedField(workload.Object, value, "spec", "template", "metadata", "annotations", name)
}

// stampInputs makes a service's pod template depend on the IDs of its built image, and on the templates of its
// dependencies with "restart: true". The stamp is a function of the plan, so an interruption loses no restart.
func stampInputs(s *convert.Service, imageIDs []string, templates map[string]*corev1.PodTemplateSpec) error {
	var inputs []any
	if len(imageIDs) > 0 {
		inputs = append(inputs, imageIDs)
	}
	for _, d := range s.DependsOn {
		if d.Restart {
			inputs = append(inputs, templates[d.Service])
		}
	}
	if len(inputs) == 0 {
		return nil
	}
	encoded, err := json.Marshal(inputs)
	if err != nil {
		return err
	}
	return setPodAnnotation(s.Workload, inputsAnnotation, fmt.Sprintf("%.8x", sha256.Sum256(encoded)))
}
