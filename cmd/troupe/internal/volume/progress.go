package volume

import (
	"context"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/volumepolicy"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/sdk"
)

// This file shows the progress of backups and restores, by polling the node that runs them. It ignores errors: if
// that node is older, or the user is no administrator, only the elapsed time shows.

const (
	backingUp = "backing up"
	restoring = "restoring"

	progressPoll = 3 * pollInterval
)

// stateSubjects maps the subjects of a state backup's transfers to their descriptions.
var stateSubjects = map[string]string{"state": "the cluster state", "images": "the cluster images"}

// followPVC shows the progress of a PVC's backup or restore until stop is called.
func (v *volumes) followPVC(ctx context.Context, verb, namespace, claim string) (stop func()) {
	subject := namespace + "/" + claim
	if persistent.IsHostPathName(claim) {
		return v.followHostPath(ctx, verb, subject)
	}
	node := ""
	return v.follow(ctx, verb+" "+subject, func(ctx context.Context, bar *output.Progress) {
		if node == "" {
			node = v.transferNode(ctx, namespace, claim)
		}
		if node != "" {
			v.showTransfer(ctx, bar, node, verb, map[string]string{subject: subject})
		}
	})
}

// followHostPath is followPVC for the host path whose record has the given NAMESPACE/NAME.
func (v *volumes) followHostPath(ctx context.Context, verb, subject string) (stop func()) {
	records, _ := v.hostRecords(ctx)
	i := slices.IndexFunc(records, func(r volumepolicy.HostRecord) bool { return persistent.ClaimOf(r.Volume) == subject })
	if i < 0 {
		return func() {}
	}
	r := records[i]
	return v.follow(ctx, verb+" "+r.String(), func(ctx context.Context, bar *output.Progress) {
		v.showTransfer(ctx, bar, r.Status.Node, verb, map[string]string{subject: r.String()})
	})
}

// followState is followPVC for the stateSubjects, starting with first. An empty node is the connected server.
func (v *volumes) followState(ctx context.Context, verb, first, node string) (stop func()) {
	return v.follow(ctx, verb+" "+stateSubjects[first], func(ctx context.Context, bar *output.Progress) {
		v.showTransfer(ctx, bar, node, verb, stateSubjects)
	})
}

func (v *volumes) follow(ctx context.Context, action string, update func(context.Context, *output.Progress)) (stop func()) {
	bar := output.StartProgress(v.ErrOut, action)
	ctx, cancel := context.WithCancel(ctx)
	var polling sync.WaitGroup
	polling.Go(func() { wait.Until(func() { update(ctx, bar) }, progressPoll, ctx.Done()) })
	return func() {
		cancel()
		polling.Wait()
		bar.End()
	}
}

// showTransfer shows a node's transfer of one of the subjects, which map to their descriptions.
func (v *volumes) showTransfer(ctx context.Context, bar *output.Progress, node, verb string, subjects map[string]string) {
	transfers, _ := v.client.On(node).Transfers(ctx)
	for _, t := range transfers {
		if description, ok := subjects[t.Subject]; ok {
			if t.Verifying {
				verb = "verifying"
			}
			bar.Set(verb+" "+description, t.Done, t.Total)
			return
		}
	}
}

// transferNode returns the node that runs a PVC's backup or restore, or "" if none has started.
func (v *volumes) transferNode(ctx context.Context, namespace, claim string) string {
	pvc, err := sdk.For[*corev1.PersistentVolumeClaim](v.client).Namespace(namespace).Get(ctx, claim, metav1.GetOptions{})
	if err != nil || pvc.Spec.VolumeName == "" {
		return ""
	}
	pv, err := v.pvs().Get(ctx, pvc.Spec.VolumeName, metav1.GetOptions{})
	if err != nil {
		return ""
	}
	switch status, _ := persistent.StatusOf(pv); {
	case status.Job == nil:
		return ""
	case status.Job.Verb == persistent.BackUp:
		return status.Node
	default:
		return status.Job.Next.Node
	}
}
