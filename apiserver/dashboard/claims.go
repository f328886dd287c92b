package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// claimDetails holds what "troupe volume ls" adds to PVCs.
type claimDetails struct {
	volumes map[string]*messages.VolumeSummary // by name; only those that Troupe manages
	pods    map[api.Key][]api.Key              // by PVC
	listed  map[string]bool                    // the namespaces for which volumes is complete
}

func (p *Page) claimDetails(ctx context.Context, claims []*corev1.PersistentVolumeClaim) claimDetails {
	d := claimDetails{volumes: map[string]*messages.VolumeSummary{}, pods: map[api.Key][]api.Key{}, listed: map[string]bool{}}
	namespaces := map[string]bool{}
	for _, c := range claims {
		namespaces[c.Namespace] = true
		for _, key := range graph.Sources(p.Hub.view, c) {
			if o := journal.LookupOrSkip[*corev1.Pod](p.Hub, key); o != nil && !api.Ended(o.Status.Phase) {
				d.pods[api.KeyOf(c)] = append(d.pods[api.KeyOf(c)], key)
			}
		}
	}
	scopes := slices.Sorted(maps.Keys(namespaces))
	if len(scopes) > 1 && p.Hub.viewer.CanList(api.Claims, "") {
		scopes = []string{""} // one call for all namespaces
	}
	ctx, cancel := context.WithTimeout(ctx, 4*nodeTimeout)
	defer cancel()
	for _, namespace := range scopes {
		// After an error the PVCs are listed without their usage and backups.
		list, err := messages.NewInspectionClient(p.Calls).ListVolumes(ctx, &messages.ListVolumes{Namespace: namespace})
		d.listed[namespace] = err == nil
		for _, v := range list.GetVolumes() {
			d.volumes[v.Name] = v
		}
	}
	return d
}

// volume returns nil unless c is bound to a volume that Troupe manages.
func (d claimDetails) volume(c *corev1.PersistentVolumeClaim) *messages.VolumeSummary {
	if v := d.volumes[c.Spec.VolumeName]; v.GetClaim() == c.Namespace+"/"+c.Name {
		return v
	}
	return nil
}

func volumeUsage(c *corev1.PersistentVolumeClaim, v *messages.VolumeSummary) cell {
	capacity := cmp.Or(v.GetSize(), c.Status.Capacity.Storage().Value(), c.Spec.Resources.Requests.Storage().Value())
	if c.Status.Phase != corev1.ClaimBound {
		return cell{Text: formatBytes(capacity), More: "requested"}
	}
	if v == nil || v.Used == nil || capacity == 0 {
		return cell{Text: formatBytes(capacity), More: "usage unknown"}
	}
	return cell{Bar: usageBar(*v.Used, persistent.UsableSize(capacity, *v.Used, v.Available), formatBytes(*v.Used)+" of "+formatBytes(capacity))}
}

func (d claimDetails) lastBackup(c *corev1.PersistentVolumeClaim) cell {
	v := d.volume(c)
	switch {
	case v == nil && !d.listed[c.Namespace] && !d.listed[metav1.NamespaceAll]:
		return cell{Text: "unknown"}
	case v == nil && c.Spec.VolumeName == "":
		return cell{Text: notBackedUp, More: "it has no volume"}
	case v == nil:
		return cell{Text: notBackedUp, More: "Troupe does not manage its volume"}
	case v.BackedUp == nil:
		return cell{Text: "never"}
	}
	return cell{Text: age(v.BackedUp.AsTime()) + " ago", More: v.Warning}
}

func standbyCopy(v *messages.VolumeSummary) cell {
	if v.GetCopied() == nil {
		return cell{}
	}
	if v.Copied.Seconds == 0 { // the standby copy was rolled back
		return cell{Text: "unknown age on " + v.CopyNode}
	}
	return cell{Text: fmt.Sprintf("%s ago on %s", age(v.Copied.AsTime()), v.CopyNode)}
}

func (p *Page) claims() listing[*corev1.PersistentVolumeClaim] {
	return listing[*corev1.PersistentVolumeClaim]{
		columns: []column{{Name: "Usage", Class: "number"}, {Name: "Last backup"}, {Name: "Standby copy"}, {Name: "Node"}, {Name: "Pods"}},
		searchable: func(c *corev1.PersistentVolumeClaim) []string {
			return []string{ptr.Deref(c.Spec.StorageClassName, "")}
		},
		hint: "StorageClass",
		cells: func(ctx context.Context, shown []*corev1.PersistentVolumeClaim) (rows [][]cell) {
			d := p.claimDetails(ctx, shown)
			for _, c := range shown {
				v := d.volume(c)
				rows = append(rows, []cell{volumeUsage(c, v), d.lastBackup(c), standbyCopy(v), p.nodeCell(v.GetNode()), {Items: p.references(d.pods[api.KeyOf(c)])}})
			}
			return rows
		},
	}
}

// describeClaim adds a PVC's usage, backups, volume and pods to its page.
func (p *Page) describeClaim(ctx context.Context, v *object, c *corev1.PersistentVolumeClaim) {
	d := p.claimDetails(ctx, []*corev1.PersistentVolumeClaim{c})
	volume := d.volume(c)
	v.Facts.add("Usage", volumeUsage(c, volume))
	v.Facts.add("Last backup", d.lastBackup(c))
	v.Facts.add("Backup schedule", backupSchedule(volume))
	v.Facts.add("Standby copy", standbyCopy(volume))
	v.Facts.add("In progress", cell{Text: volume.GetJob()})
	v.Facts.add("Node", p.nodeCell(volume.GetNode()))
	v.Facts.add("Pods", p.references(d.pods[api.KeyOf(c)])...)
	v.Facts.add("StorageClass", cell{Text: ptr.Deref(c.Spec.StorageClassName, "")})
	v.Facts.add("Volume", p.reference(api.Key{Resource: api.Volumes, Name: c.Spec.VolumeName}))
}
