package compose

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/spf13/pflag"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/api/composenet"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
)

// An orphan is a deployed service that the command's files do not define. Often one of the project's files was only
// omitted, so an orphan stays with all its objects unless the user asks for its removal, as in Docker Compose.

const (
	removeOrphansFlag     = "remove-orphans"
	removeOrphansVariable = "COMPOSE_REMOVE_ORPHANS"
	ignoreOrphansVariable = "COMPOSE_IGNORE_ORPHANS"
)

// removesOrphans reads --remove-orphans. Its default comes from the environment, which includes the project's .env.
func removesOrphans(flags *pflag.FlagSet, file *project.Project) bool {
	if !flags.Changed(removeOrphansFlag) {
		return isEnabled(file, removeOrphansVariable)
	}
	remove, _ := flags.GetBool(removeOrphansFlag) // the caller has defined the flag
	return remove
}

// isEnabled accepts the same values of a variable as Docker Compose.
func isEnabled(file *project.Project, variable string) bool {
	value := strings.ToLower(strings.TrimSpace(file.Environment[variable]))
	enabled, _ := strconv.ParseBool(value) // any other value means false
	return enabled || value == "y"
}

// definedServices returns the workload names of a file's services, in all profiles.
func definedServices(file *project.Project) sets.Set[string] {
	names := sets.New[string]()
	for service := range file.AllServices() {
		names.Insert(convert.Name(service))
	}
	return names
}

// orphansOf returns the project's workloads that file does not define.
func (t *target) orphansOf(file *project.Project) []*object {
	defined := definedServices(file)
	return filter(ofKind(t.owned, kindDeployment, kindJob), func(o *object) bool { return !defined.Has(o.GetName()) })
}

func namesOf(objects []*object) sets.Set[string] {
	names := sets.New[string]()
	for _, o := range objects {
		names.Insert(o.GetName())
	}
	return names
}

// warnOfOrphans names the orphans that stay, and the subcommand that would remove them.
func (t *target) warnOfOrphans(file *project.Project, orphans []*object, subcommand string) {
	if len(orphans) == 0 || isEnabled(file, ignoreOrphansVariable) {
		return
	}
	t.warn(`project %s keeps services that are not in the file (%s): if you have removed or renamed them, run "troupe compose %s --remove-orphans"`,
		t.projectName, strings.Join(sets.List(namesOf(orphans)), ", "), subcommand)
}

// stayingOrphans returns the orphans that this command does not remove.
func (u *up) stayingOrphans() []*object {
	if u.removeOrphans {
		return nil
	}
	return u.orphansOf(u.file)
}

// removesService reports whether this command removes the objects of a service, given by its workload's name.
func (u *up) removesService(service string) bool {
	return u.removeOrphans && !definedServices(u.file).Has(service)
}

// checkOrphans fails if the plan cannot run beside an orphan.
func (u *up) checkOrphans() error {
	var errs []error
	for _, orphan := range u.stayingOrphans() {
		if conflict := u.conflictWith(orphan); conflict != "" {
			errs = append(errs, fmt.Errorf(`service %q is not in the file, but %s: if you have removed or renamed it, run "troupe compose up --remove-orphans"; otherwise add its file with -f`,
				orphan.GetName(), conflict))
		}
	}
	return errors.Join(errs...)
}

// conflictWith describes what an orphan has and the plan needs, or returns "".
func (u *up) conflictWith(orphan *object) string {
	objects := filter(u.owned, func(o *object) bool { return serviceOf(o) == orphan.GetName() })
	held := u.portsOf(objects)
	for _, p := range u.portsOf(u.plan.Objects()) {
		if slices.ContainsFunc(held, p.overlaps) {
			return fmt.Sprintf("still has the port %d/%s", p.number, p.protocol)
		}
	}
	if shared := exclusiveNames(objects).Intersection(exclusiveNames(u.plan.Objects())); shared.Len() > 0 {
		return "still has " + sets.List(shared)[0]
	}
	for _, claim := range u.outdated {
		if slices.Contains(claimsOf(templateOf(orphan).Spec), claim.GetName()) {
			return fmt.Sprintf("still uses %s, which --copy-binds=false abandons", keyOf(claim))
		}
	}
	for _, s := range u.plan.Services {
		isNew := u.existing[keyOf(s.Workload)] == nil
		if path := duplicatedData(orphan, s.Workload); isNew && path != "" {
			return fmt.Sprintf("the new service %q would run the same program on its data in %s", s.Name, path)
		}
	}
	return ""
}

// exclusiveNames describes the hosts and container names in objects, which only one service can have.
func exclusiveNames(objects []*object) sets.Set[string] {
	names := sets.New[string]()
	for _, o := range objects {
		if container := o.GetAnnotations()[composenet.ContainerNameAnnotation]; container != "" {
			names.Insert("the container name " + container)
		}
	}
	for _, ingress := range ofKind(objects, kindIngress) {
		for _, host := range claimsHeldBy(ingress) {
			names.Insert("the host " + host)
		}
	}
	return names
}

// duplicatedData returns a path at which two Deployments would run the same program on the same writable data, or "".
// A renamed database would do that, and its lock file does not keep out another container.
func duplicatedData(a, b *object) string {
	if a.GetKind() != kindDeployment || b.GetKind() != kindDeployment {
		return ""
	}
	first, second := templateOf(a).Spec.Containers[0], templateOf(b).Spec.Containers[0]
	if !runSameProgram(first, second) {
		return ""
	}
	firstSources, secondSources := sourcesByMountPath(a), sourcesByMountPath(b)
	for _, mount := range first.VolumeMounts {
		source := firstSources[mount.MountPath]
		holdsData := !mount.ReadOnly && (source.PersistentVolumeClaim != nil || source.HostPath != nil)
		isMountedAlike := slices.ContainsFunc(second.VolumeMounts, func(other corev1.VolumeMount) bool {
			return other.MountPath == mount.MountPath && other.SubPath == mount.SubPath && !other.ReadOnly
		})
		if holdsData && isMountedAlike && sameData(source, secondSources[mount.MountPath]) {
			return mount.MountPath
		}
	}
	return ""
}

// sameData ignores the type of a host path, which "up" changes in a deployed service.
func sameData(a, b corev1.VolumeSource) bool {
	if a.HostPath != nil && b.HostPath != nil {
		return a.HostPath.Path == b.HostPath.Path
	}
	return equality.Semantic.DeepEqual(a, b)
}

// runSameProgram ignores the images' tags and digests.
func runSameProgram(a, b corev1.Container) bool {
	repository := func(c corev1.Container) string {
		if reference, err := name.ParseReference(c.Image); err == nil {
			return reference.Context().Name()
		}
		return c.Image
	}
	return repository(a) == repository(b) && slices.Equal(a.Command, b.Command) && slices.Equal(a.Args, b.Args)
}
