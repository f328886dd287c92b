package compose

import (
	"bytes"
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// warnOfChangedFiles names the services whose copied files are outdated, for a command that does not copy them.
func (d *deployed) warnOfChangedFiles(ctx context.Context, services []string) {
	if d.file == nil {
		return
	}
	plan, err := newPlan(d.file, convert.Options{Namespace: d.namespace})
	if err != nil { // some bind mounts work only on a node, where secrets and configs are still copies
		plan, err = newPlan(d.file, convert.Options{Namespace: d.namespace, Node: "node"})
	}
	if err != nil { // "up" reports it
		return
	}
	for _, s := range plan.Services {
		if isSelected(s.Workload.GetName(), services) && (d.hasChangedFile(s) || d.hasChangedDirectory(ctx, plan, s)) {
			d.warn(`service %q restarts with its previous secrets, configs and copied files, which have changed: to apply them, run "troupe compose up"`, s.Name)
		}
	}
}

func (d *deployed) hasChangedFile(s convert.Service) bool {
	name := key{"Secret", s.Workload.GetName() + convert.FilesSuffix}
	planned, live := indexByKey(s.Objects)[name], d.existing[name]
	if planned == nil || live == nil {
		return false
	}
	mounted := decode[corev1.Secret](live).Data
	for file, content := range decode[corev1.Secret](planned).Data {
		if previous, isCopy := mounted[file]; isCopy && !bytes.Equal(previous, content) {
			return true
		}
	}
	return false
}

func (d *deployed) hasChangedDirectory(ctx context.Context, plan *convert.Plan, s convert.Service) bool {
	return slices.ContainsFunc(plan.Imports, func(i convert.Import) bool {
		live := d.existing[key{kindPVC, i.PVC}]
		if live == nil || !hasAnnotation(live, copyRecordAnnotation) || !slices.Contains(claimsOf(templateOf(s.Workload).Spec), i.PVC) {
			return false
		}
		current, err := recordOf(ctx, i.Directory, storedRecord(live))
		return err == nil && current.digest != storedRecord(live).digest
	})
}
