package volume

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/sdk"
)

// This file finds the cluster's data, and decides which of it a backup includes.

// backupPlan lists all data of the cluster, apart from its state.
type backupPlan struct {
	volumes    []volumePlan
	hostPaths  []hostPathUse // without backups
	kept       int           // the number of volumes that no PVC uses
	unrecorded []unrecordedMount
}

// volumePlan is what a backup does with a PVC, or with a host path that has a record.
type volumePlan struct {
	namespace, claim, volume string
	policy                   volumepolicy.BackupPolicy
	lastBackup               time.Time
	repository               string // for a requested backup; empty: the PVC's own
	leftOut                  string // why the PVC is not backed up
	isOptional               bool   // it is left out only by its policy
	hostPath                 *volumepolicy.HostRecord
}

func (p volumePlan) fullName() string {
	if p.hostPath != nil {
		return p.hostPath.String() + " on " + p.hostPath.Status.Node
	}
	return p.namespace + "/" + p.claim
}

func (p volumePlan) subject() string {
	if p.hostPath != nil {
		return "host path " + p.fullName()
	}
	return "PVC " + p.fullName()
}

func (p volumePlan) lastBackupText() string {
	if p.lastBackup.IsZero() {
		return "Troupe has no backup of it"
	}
	return "its last backup is from " + p.lastBackup.Local().Format(time.DateTime)
}

// hostPathUse is a host path that the pods of one namespace can write to.
type hostPathUse struct {
	namespace, path string
	nodes           []string
}

// planBackup takes the leader's default repository, because the volumes record a new one a moment later.
func (v *volumes) planBackup(ctx context.Context, defaultRepository string) (plan backupPlan, _ error) {
	secrets, err := v.allRepositories(ctx)
	if err != nil {
		return plan, err
	}
	pvs := map[string]*corev1.PersistentVolume{}
	for pv, err := range v.pvs().All(ctx, metav1.ListOptions{}) {
		if err != nil {
			return plan, err
		}
		pvs[pv.Name] = pv
		if persistent.Ours(pv) && persistent.IsRetained(pv) {
			plan.kept++
		}
	}
	for pvc, err := range v.pvcs().Namespace(metav1.NamespaceAll).All(ctx, metav1.ListOptions{}) {
		if err != nil {
			return plan, err
		}
		plan.volumes = append(plan.volumes, planVolume(pvc, pvs[pvc.Spec.VolumeName], defaultRepository, persistent.RepositoriesIn(secrets)))
	}
	var pods []*corev1.Pod
	for pod, err := range sdk.For[*corev1.Pod](v.client).Namespace(metav1.NamespaceAll).All(ctx, metav1.ListOptions{}) {
		if err != nil {
			return plan, err
		}
		if len(volumepolicy.WritableHostPaths(&pod.Spec)) > 0 {
			pods = append(pods, pod)
		}
	}
	plan.hostPaths = hostPathsOf(pods)
	err = v.planHostPaths(ctx, &plan, defaultRepository, secrets)
	return plan, err
}

// planVolume decides whether and where a PVC is backed up. pv can be nil.
func planVolume(pvc *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, defaultRepository string, repositories persistent.Repositories) volumePlan {
	plan := volumePlan{namespace: pvc.Namespace, claim: pvc.Name, volume: pvc.Spec.VolumeName}
	switch {
	case pv == nil || pvc.Status.Phase != corev1.ClaimBound:
		plan.leftOut = "it is not bound to a volume"
	case pv.Spec.CSI != nil:
		plan.leftOut = fmt.Sprintf("its volume belongs to the CSI driver %s: back it up with that driver's tools", pv.Spec.CSI.Driver)
	case !persistent.Ours(pv):
		plan.leftOut = fmt.Sprintf("Troupe did not provision its volume %s: copy its data yourself", pv.Name)
	}
	if plan.leftOut != "" {
		return plan
	}
	status, _ := persistent.StatusOf(pv) // the backup reports the error
	status.DefaultRepository = defaultRepository
	plan.policy = volumepolicy.BackupsOf(pvc, status, repositories)
	plan.lastBackup = status.LastBackupTime(repositories)
	if mode := plan.policy.Mode; mode == volumepolicy.BackupsNever || mode == volumepolicy.BackupsEphemeral {
		plan.leftOut, plan.isOptional = plan.policy.Exemption(), true
	}
	lacksRepository := status.NamedRepository() == "" && repositories(plan.policy.Repository) == nil
	if lacksRepository && len(status.Backups) > 0 { // a user has backed it up to the repository for snapshots
		plan.repository = status.Backups[0].Repository
	}
	return plan
}

// hostPathsOf returns the writable host paths of the scheduled pods, sorted by namespace and path.
func hostPathsOf(pods []*corev1.Pod) (all []hostPathUse) {
	type key struct{ namespace, path string }
	nodes := map[key]sets.Set[string]{}
	for _, pod := range pods {
		if pod.Spec.NodeName == "" {
			continue
		}
		for _, path := range volumepolicy.WritableHostPaths(&pod.Spec) {
			k := key{pod.Namespace, path}
			nodes[k] = nodes[k].Union(sets.New(pod.Spec.NodeName))
		}
	}
	byName := func(a, b key) int { return cmp.Or(cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.path, b.path)) }
	for _, k := range slices.SortedFunc(maps.Keys(nodes), byName) {
		all = append(all, hostPathUse{k.namespace, k.path, sets.List(nodes[k])})
	}
	return all
}

// omissions describes the data that is left out. Kept data and the add-ons' host paths get one line each and come
// first, so that they do not hide the apps' data.
func (p backupPlan) omissions() (lines []string) {
	if p.kept > 0 {
		lines = append(lines, fmt.Sprintf(`the kept data of deleted or replaced volumes (%d) is left out: "troupe volume ls -A" lists it`, p.kept))
	}
	var ofAddOns, ofApps []string
	for _, h := range p.hostPaths {
		path := safetext.Line(h.path, safetext.MaxMessage)
		if h.namespace == metav1.NamespaceSystem {
			ofAddOns = append(ofAddOns, path)
			continue
		}
		ofApps = append(ofApps, fmt.Sprintf("host path %s on %s is left out: pods in namespace %s write to it, and it is not backed up", path, strings.Join(h.nodes, ", "), h.namespace))
	}
	if len(ofAddOns) > 0 {
		lines = append(lines, "the host paths of kube-system are left out: "+strings.Join(ofAddOns, ", "))
	}
	lines = append(lines, ofApps...)
	for _, volume := range p.volumes {
		if volume.leftOut != "" {
			lines = append(lines, fmt.Sprintf("%s is left out: %s; %s", volume.subject(), volume.leftOut, volume.lastBackupText()))
		}
	}
	return lines
}
