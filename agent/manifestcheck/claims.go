package manifestcheck

import (
	"context"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/migration"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// maxReplicas limits the PVCs that are derived from one template.
const maxReplicas = 1000

// claim is a PVC of the input, or one that a controller would create from a template.
type claim struct {
	*corev1.PersistentVolumeClaim
	origin *object // the PVC or the workload
	path   string  // of the template, with a final dot; empty for a PVC of the input

	volume *corev1.PersistentVolume // the one of the input to which it binds, if any
}

// claimTemplate stands for the PVCs that a controller creates for a workload.
type claimTemplate struct {
	path        string
	annotations map[string]string
	spec        corev1.PersistentVolumeClaimSpec
	names       []string
}

// claimTemplates returns the templates of o. An ephemeral volume counts once.
func claimTemplates(o api.Object) (all []claimTemplate) {
	if set, ok := o.(*appsv1.StatefulSet); ok {
		first := ptr.Deref(set.Spec.Ordinals, appsv1.StatefulSetOrdinals{}).Start
		for i, pvc := range set.Spec.VolumeClaimTemplates {
			t := claimTemplate{path: fmt.Sprintf("spec.volumeClaimTemplates[%d]", i), annotations: pvc.Annotations, spec: pvc.Spec}
			for replica := range min(ptr.Deref(set.Spec.Replicas, 1), maxReplicas) {
				t.names = append(t.names, fmt.Sprintf("%s-%s-%d", pvc.Name, set.Name, first+replica))
			}
			all = append(all, t)
		}
	}
	if spec, specPath := api.PodSpecOf(o); spec != nil {
		for i, v := range spec.Volumes {
			if v.Ephemeral != nil {
				pvc, path := v.Ephemeral.VolumeClaimTemplate, fmt.Sprintf("%s.volumes[%d].ephemeral.volumeClaimTemplate", specPath, i)
				all = append(all, claimTemplate{path, pvc.Annotations, pvc.Spec, []string{o.GetName() + "-" + v.Name}})
			}
		}
	}
	return all
}

// futureClaims returns the PVCs that the cluster would have. It warns about templates whose PVCs are rejected.
func (c *cluster) futureClaims(ctx context.Context, objects []*object) (all []*claim, err error) {
	client, err := corev1client.NewForConfig(c.client)
	if err != nil {
		return nil, err
	}
	for o, storedObject := range stored[api.Object](c, objects) {
		if pvc, ok := storedObject.(*corev1.PersistentVolumeClaim); ok {
			all = append(all, &claim{PersistentVolumeClaim: pvc, origin: o})
		}
		for _, t := range claimTemplates(storedObject) {
			for _, name := range t.names {
				if journal.MustGet[*corev1.PersistentVolumeClaim](c.agent.Replica(), o.key.Namespace, name) != nil {
					continue
				}
				// A dry run validates the PVC, and sets the default class.
				pvc := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: t.annotations}, Spec: t.spec}
				pvc, err := client.PersistentVolumeClaims(o.key.Namespace).Create(ctx, pvc, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
				if err != nil {
					o.warn(t.path + ": its PVCs are rejected: " + strings.Join(errorMessages(err), "; "))
					break
				}
				all = append(all, &claim{PersistentVolumeClaim: pvc, origin: o, path: t.path + "."})
			}
		}
	}
	return all, nil
}

// addFSGroupWarnings warns about the workloads whose fsGroup had no effect on k3s. It returns a note about those for
// which the input does not show that.
func (c *cluster) addFSGroupWarnings(objects []*object, claims []*claim) (notes []string) {
	var uncertain []string
	for o, workload := range stored[api.Object](c, objects) {
		spec, specPath := api.PodSpecOf(workload)
		if spec == nil || spec.SecurityContext == nil || spec.SecurityContext.FSGroup == nil {
			continue
		}
		var writable []string
		for _, v := range spec.Volumes {
			if v.PersistentVolumeClaim != nil && !v.PersistentVolumeClaim.ReadOnly {
				writable = append(writable, v.PersistentVolumeClaim.ClaimName)
			}
		}
		for _, t := range claimTemplates(workload) {
			writable = append(writable, t.names...)
		}
		for _, pvc := range claims {
			if pvc.Namespace != o.key.Namespace || !slices.Contains(writable, pvc.Name) {
				continue
			}
			if ignored, certain := migration.IgnoredFSGroup(c.migrationView(), pvc.PersistentVolumeClaim); ignored && certain {
				o.warn(fmt.Sprintf("%s.securityContext.fsGroup: k3s ignores it for the PVC %s, but %s", specPath, pvc.Name, migration.FSGroupEffect))
			} else if ignored {
				uncertain = append(uncertain, o.key.Namespace+"/"+o.key.Name)
			}
		}
	}
	if len(uncertain) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("k3s may ignore fsGroup for the local-path volumes of %s, but %s", strings.Join(slices.Compact(uncertain), ", "), migration.FSGroupEffect)}
}
