package rules

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// maxDiskConsumers is how many consumers of a full disk are named.
const maxDiskConsumers = 10

// diskUsageOf returns the observation of [view.DiskUsageKey], or nil if the node has enough space.
func diskUsageOf(v view.View, node string) *messages.Reason {
	if found := v.ObservationsOn(node)[0].ByObject[view.DiskUsageKey(node)]; len(found) > 0 {
		return found[0].Reason
	}
	return nil
}

// diskOfConsumer returns the ID of a volume's disk, and "" for any other consumer.
func diskOfConsumer(consumer *messages.Reason) string {
	if related := why.Related(consumer); len(related) > 0 {
		return related[0].Name
	}
	return ""
}

// referToDiskConsumers names the command that shows [diskConsumers], except in that command's own output.
func referToDiskConsumers(v view.View, n *corev1.Node) (found []rule.Finding) {
	if v.Purpose == view.Single && v.Root == api.KeyOf(n) && v.Optional().NeedAdmin() {
		return nil
	}
	for _, c := range v.Reason.Causes {
		if c.Code == catalog.DataDiskFull {
			found = append(found, rule.Continue(c, "; %s lists what fills it", phrase.AdminCommand("troupe why node "+n.Name))...)
		}
	}
	return found
}

// diskConsumers shows an administrator what takes the space of a nearly full data disk.
func diskConsumers(v view.View, n *corev1.Node) []rule.Finding {
	if !v.Optional().NeedAdmin() {
		return nil
	}
	usage := diskUsageOf(v, n.Name)
	if usage == nil {
		return nil
	}
	if len(usage.Notes) == 0 {
		return rule.Notes(why.Of("its disk usage", why.Done("is still being measured: repeat this command")))
	}
	volumes := volumesByDisk(v, n.Name)
	var notes []*messages.Reason
	for _, consumer := range first(maxDiskConsumers, usage.Notes) {
		note := why.Of(consumer.Name, why.Done("%s", why.TextOf(consumer)))
		if disk := diskOfConsumer(consumer); disk != "" {
			why.Append(note, " %s", volumeSpaceAdvice(n.Name, consumer, volumes[disk]))
		}
		notes = append(notes, note)
	}
	return rule.Notes(notes...)
}

// volumesByDisk returns the built-in volumes that have data on a node.
func volumesByDisk(v view.View, node string) map[string]*corev1.PersistentVolume {
	volumes := map[string]*corev1.PersistentVolume{}
	for _, record := range v.List(api.Volumes, "") {
		pv := view.Get[*corev1.PersistentVolume](v, record.Key)
		if pv == nil || !persistent.Ours(pv) {
			continue
		}
		status, _ := persistent.StatusOf(pv) // an unreadable status has no disk
		for _, place := range status.Places() {
			if place.Node == node {
				volumes[place.Disk] = pv
			}
		}
	}
	return volumes
}

// volumeSpaceAdvice continues "takes 5Gi" for a disk of pv, which is nil for orphaned data.
func volumeSpaceAdvice(node string, consumer *messages.Reason, pv *corev1.PersistentVolume) string {
	disk := diskOfConsumer(consumer)
	removeOrphan := fmt.Sprintf("troupe volume rm-orphan %s/%s", node, disk)
	if pv == nil {
		return fmt.Sprintf(`as orphaned data: unless you need it (see "troupe volume adopt"), delete it with %q`, removeOrphan)
	}
	status, _ := persistent.StatusOf(pv) // volumesByDisk has read it
	claim := pv.Spec.ClaimRef
	kept := persistent.IsRetained(pv) || claim == nil
	switch {
	case kept && pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain:
		return fmt.Sprintf(`as kept data: delete it with "troupe delete pv %s", then %q`, pv.Name, removeOrphan)
	case kept:
		return fmt.Sprintf(`as kept data: delete it with "troupe delete pv %s"`, pv.Name)
	case status.Copy.Node == node && status.Copy.Disk == disk:
		return fmt.Sprintf(`as a standby copy: give that up with "troupe annotate pvc -n %s %s --overwrite troupe.sh/copy-schedule=never"`, claim.Namespace, claim.Name)
	case status.Node != node || status.Disk != disk:
		return fmt.Sprintf(`for an operation in progress: see "troupe why pv %s"`, pv.Name)
	case why.VariantOf(consumer) == view.ReservedDisk:
		return fmt.Sprintf(`as reserved space: move it with "troupe volume move -n %s %s --to NODE", or delete the PVC and then its PersistentVolume`, claim.Namespace, claim.Name)
	}
	return "on the host: " + deleteFilesAdvice(claim.Namespace, claim.Name)
}

func deleteFilesAdvice(namespace, claim string) string {
	return fmt.Sprintf(`list its files with "troupe volume du -n %[1]s %[2]s", and delete some with "troupe volume rm-files -n %[1]s %[2]s PATH"`, namespace, claim)
}

// claimsOnFullDisks shows the owner of a PVC, pod or workload what its own volumes take of a nearly full data disk.
func claimsOnFullDisks(v view.View, o api.Object) (found []rule.Finding) {
	v = v.Optional()
	for _, name := range claimNamesOf(v, o) {
		claim := view.Named[*corev1.PersistentVolumeClaim](v, o.GetNamespace(), name)
		if claim == nil || claim.Status.Phase != corev1.ClaimBound { // an unbound PVC can name any volume
			continue
		}
		status, _ := volumeStatus(v, claim)
		if status.Disk == "" {
			continue
		}
		for _, consumer := range diskUsageOf(v, status.Node).GetNotes() {
			if diskOfConsumer(consumer) == status.Disk && why.VariantOf(consumer) != view.ReservedDisk {
				note := why.Done("%s of its node's nearly full disk: %s", why.TextOf(consumer), deleteFilesAdvice(claim.Namespace, name))
				found = append(found, rule.Notes(why.Of("PVC "+name, note))...)
			}
		}
	}
	return first(maxDiskConsumers, found)
}

// claimNamesOf returns the name of a PVC, or those of the PVCs that the pods of o use.
func claimNamesOf(v view.View, o api.Object) (names []string) {
	if claim, ok := o.(*corev1.PersistentVolumeClaim); ok {
		return []string{claim.Name}
	}
	for _, p := range graph.Pods(v, o) {
		for _, claim := range api.ClaimsOf(p) {
			names = append(names, claim.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
