package compose

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// guardedAnnotation marks a workload to which [guardMounts] has applied. It is not in the pod template, so that a
// service without such mounts keeps the template of earlier versions.
const guardedAnnotation = "compose.troupe.sh/guarded-mounts"

// guardUpdatedMounts applies [guardMounts] to the services that are new, already guarded, or replaced anyway. Their
// templates must be complete.
func (u *up) guardUpdatedMounts(ctx context.Context, services []convert.Service) error {
	for _, s := range services {
		live := u.existing[keyOf(s.Workload)]
		applies := live == nil || hasAnnotation(live, guardedAnnotation)
		var err error
		if !applies {
			applies, err = u.changesTemplate(ctx, live, s.Workload)
		}
		switch {
		case err != nil:
		case applies:
			err = guardMounts(&s, live)
		case len(s.FileOwners) > 0:
			u.warn(`service %q keeps its secrets' and configs' owners until it is replaced: to apply uid, gid and mode now, run "troupe compose up --force-recreate %[1]s"`, s.Name)
		}
		if err != nil {
			return fmt.Errorf("service %q: %w", s.Name, err)
		}
	}
	return nil
}

// guardMounts gives secrets and configs their owners, and keeps nodes from creating the sources of bind mounts. live can be nil.
func guardMounts(s *convert.Service, live *object) error {
	setAnnotation(s.Workload, guardedAnnotation, "true")
	if err := setFileOwners(s); err != nil {
		return err
	}
	if s.Workload.GetKind() == kindJob || len(s.Binds) == 0 { // only "up" starts a Job
		return nil
	}
	return requireBindSources(s, live)
}

func setFileOwners(s *convert.Service) error {
	if len(s.FileOwners) == 0 {
		return nil
	}
	return setPodAnnotation(s.Workload, dockercompat.FileOwnersAnnotation, strings.Join(s.FileOwners, ","))
}

// requireBindSources sets the types of a service's host paths, so that a pod waits if its data is gone.
func requireBindSources(s *convert.Service, live *object) error {
	deployed := map[string]corev1.HostPathType{}
	if live != nil && hasAnnotation(live, guardedAnnotation) {
		for _, v := range templateOf(live).Spec.Volumes {
			if v.HostPath != nil {
				deployed[v.HostPath.Path] = ptr.Deref(v.HostPath.Type, corev1.HostPathUnset)
			}
		}
	}
	path := []string{"spec", "template", "spec", "volumes"}
	volumes, _, err := unstructured.NestedSlice(s.Workload.Object, path...)
	if err != nil {
		return err
	}
	for i, v := range templateOf(s.Workload).Spec.Volumes {
		if v.HostPath == nil || !slices.Contains(s.Binds, v.HostPath.Path) {
			continue
		}
		source := v.HostPath.Path
		previous, wasMounted := deployed[source]
		kind, known := provideBindSource(source)
		if wasMounted && (!known || !mustExist(previous)) { // a stricter type alone is no reason to replace the pods
			kind, known = previous, true
		}
		if !known {
			continue
		}
		if err := unstructured.SetNestedField(volumes[i].(map[string]any), string(kind), "hostPath", "type"); err != nil {
			return fmt.Errorf("volume %s: %w", v.Name, err)
		}
	}
	return unstructured.SetNestedSlice(s.Workload.Object, volumes, path...)
}

func mustExist(kind corev1.HostPathType) bool {
	return kind == corev1.HostPathDirectory || kind == corev1.HostPathFile
}

// checkBindSources fails if the plan would create the missing source of a deployed bind mount. Its service would then
// start without its data.
func (u *up) checkBindSources() error {
	return lostBindSources(u.owned, u.node, func(source string) bool {
		return slices.ContainsFunc(u.plan.Services, func(s convert.Service) bool { return slices.Contains(s.Binds, source) })
	})
}

// checkCanStart fails if a service would wait for a bind mount that is missing on this host.
func (d *deployed) checkCanStart(ctx context.Context, services []string) (err error) {
	u := &up{target: d.target}
	if err := u.readNodes(ctx); err != nil {
		return err
	}
	if u.node, err = u.localNode(ctx); err != nil {
		return err
	}
	return lostBindSources(d.workloads(services), u.node, func(string) bool { return true })
}

// lostBindSources reports the selected host paths that Deployments require on node, which is this host or "", and that are missing.
func lostBindSources(objects []*object, node string, selected func(source string) bool) error {
	var errs []error
	for _, live := range ofKind(objects, kindDeployment) {
		for _, v := range templateOf(live).Spec.Volumes {
			isRequiredHere := v.HostPath != nil && pinnedNode(live) == node && mustExist(ptr.Deref(v.HostPath.Type, ""))
			if !isRequiredHere || !selected(v.HostPath.Path) {
				continue
			}
			if _, err := os.Stat(v.HostPath.Path); errors.Is(err, fs.ErrNotExist) {
				errs = append(errs, fmt.Errorf("service %q has lost its bind mount %s: restore it or mount its disk, or create it to start without its data", live.GetName(), v.HostPath.Path))
			}
		}
	}
	return errors.Join(errs...)
}

// provideBindSource creates a missing source as a directory, as Docker does, and returns the source's type. The type is
// unknown for a special file, and where this user lacks permission.
func provideBindSource(source string) (_ corev1.HostPathType, known bool) {
	info, err := os.Stat(source)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return corev1.HostPathDirectory, os.MkdirAll(source, 0o755) == nil && os.Chmod(source, 0o755) == nil // whatever the umask
	case err != nil:
		return "", false
	case info.IsDir():
		return corev1.HostPathDirectory, true
	}
	return corev1.HostPathFile, info.Mode().IsRegular()
}
