package inspection

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/emptypb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// ListVolumes implements [messages.InspectionServer]. It summarizes the Troupe-managed volumes of a namespace's PVCs,
// and queries their nodes for the disk usage.
func (s *Server) ListVolumes(ctx context.Context, m *messages.ListVolumes) (*messages.VolumeList, error) {
	viewer := s.config.Viewer(ctx)
	endCall, err := viewer.BeginCall()
	if err != nil {
		return nil, err
	}
	defer endCall()
	if err := viewer.Require(api.Key{Resource: api.Claims, Namespace: m.Namespace}); err != nil {
		return nil, err
	}
	list := &messages.VolumeList{}
	byDisk := map[string]map[string]*messages.VolumeSummary{} // by node, then by disk ID
	kept := map[*messages.VolumeSummary]persistent.Status{}
	for _, pv := range journal.MustList[*corev1.PersistentVolume](s.config.Hub, "") {
		if !persistent.Ours(pv) || pv.Spec.ClaimRef == nil {
			continue
		}
		if m.Namespace != "" && pv.Spec.ClaimRef.Namespace != m.Namespace {
			continue
		}
		status, err := persistent.StatusOf(pv)
		if err != nil {
			continue
		}
		// A volume that is no longer bound may stem from an earlier namespace of the same name, which was another team's.
		namespace := journal.GetOrSkip[*corev1.Namespace](s.config.Hub, "", pv.Spec.ClaimRef.Namespace)
		claim := journal.GetOrSkip[*corev1.PersistentVolumeClaim](s.config.Hub, pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name)
		isEarlier := !persistent.IsClaimedBy(pv, claim) && persistent.IsOfEarlierNamespace(pv, status, namespace)
		if isEarlier && !viewer.Unrestricted() {
			continue
		}
		summary := &messages.VolumeSummary{
			Name: pv.Name, Claim: persistent.ClaimOf(pv), Phase: string(pv.Status.Phase), Trouble: status.Trouble,
			Node: status.Node, Size: pv.Spec.Capacity.Storage().Value(), Warning: status.BackupWarning(s.repository),
			BackedUp: why.Time(status.LastBackupTime(s.repository)), CopyNode: status.Copy.Node, Copied: why.Time(status.Copied), KeptUntil: why.Time(volumepolicy.KeptUntil(pv, status)),
		}
		s.describeBackups(summary, pv, status)
		summary.Origin, summary.OriginId = string(status.Origin.Verb), status.Origin.Disk
		if status.Job != nil {
			summary.Job = string(status.Job.Verb)
		} else if pv.Status.Phase == corev1.VolumeReleased {
			kept[summary] = status
		}
		list.Volumes = append(list.Volumes, summary)
		if byDisk[status.Node] == nil {
			byDisk[status.Node] = map[string]*messages.VolumeSummary{}
		}
		byDisk[status.Node][status.Disk] = summary
	}
	nodes := slices.Collect(maps.Keys(byDisk))
	disksByNode := queryNodes(ctx, nodes, func(ctx context.Context) (*messages.DiskList, error) {
		return messages.NewDisksClient(s.config.Calls).ListDisks(ctx, &emptypb.Empty{})
	})
	for node, disks := range disksByNode {
		for _, disk := range disks.Disks {
			if summary := byDisk[node][disk.Id]; summary != nil {
				summary.Used, summary.Available = &disk.Used, disk.Available
			}
		}
	}
	for _, n := range s.config.Hub.List("nodes", "") {
		if _, responded := disksByNode[n.Key.Name]; !responded {
			disksByNode[n.Key.Name] = nil
		}
	}
	list.Volumes = slices.DeleteFunc(list.Volumes, func(v *messages.VolumeSummary) bool { return volumepolicy.IsLost(kept[v], disksByNode) })
	return list, nil
}

// describeBackups adds the backup policy of a bound volume to its summary.
func (s *Server) describeBackups(summary *messages.VolumeSummary, pv *corev1.PersistentVolume, status persistent.Status) {
	ref := pv.Spec.ClaimRef
	claim := journal.MustGet[*corev1.PersistentVolumeClaim](s.config.Hub, ref.Namespace, ref.Name)
	if claim == nil || claim.UID != ref.UID {
		return
	}
	policy := volumepolicy.BackupsOf(claim, status, s.repository)
	summary.BackupSchedule, summary.BackupExemption = policy.ScheduleText, policy.Exemption()
	if policy.Schedule != nil {
		summary.BackupRepository = policy.Repository
	}
}

// repository returns the Secret that configures a backup repository, or nil.
func (s *Server) repository(name string) *corev1.Secret {
	return journal.MustGet[*corev1.Secret](s.config.Hub, metav1.NamespaceSystem, persistent.RepositoryPrefix+name)
}
