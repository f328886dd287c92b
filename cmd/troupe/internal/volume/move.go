package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/kubectl/pkg/util/podutils"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/sdk"
)

func (v *volumes) newMove() *cobra.Command {
	var to string
	var timeout time.Duration
	cmd := v.pvcCommand(&cobra.Command{
		Use:   "move PVC --to NODE",
		Short: "Move a PVC's data and pod to another node",
		Long: templates.LongDesc(`
			Move a PVC's data to another node. While the pod is running, that node fetches its images and
			receives the data. Then the pod is stopped, the remaining changes are copied, and the pod's
			controller re-creates it on the new node. The pod's other PVCs move with it.`),
	}, func(ctx context.Context, claim string) error {
		if to == "" {
			return errors.New("specify the destination with --to NODE; \"troupe get nodes\" lists the nodes")
		}
		users, err := v.podsByPVC(ctx)
		if err != nil {
			return err
		}
		podReturns := slices.ContainsFunc(users[v.namespace+"/"+claim], func(p *corev1.Pod) bool {
			return metav1.GetControllerOf(p) != nil && p.DeletionTimestamp == nil
		})
		var stopped time.Time
		stop := output.Await(v.ErrOut, "the data of PVC %s to reach node %s", claim, to)
		_, err = v.client.MoveVolume(ctx, v.namespace, claim, sdk.MoveOptions{Node: to, OnResult: func(r *sdk.VolumeResult) {
			fmt.Fprintf(v.Out, "%s is on %s: %s; held for %s\n", r.Claim, r.Node, formatTransfer(r.Sent, r.Duration), r.Paused.Round(time.Millisecond))
			stopped = time.Now().Add(-r.Paused)
			v.warnAboutPVC(v.namespace, r.Claim, r.Warning)
		}})
		stop()
		if err != nil || timeout == 0 || !podReturns {
			return err
		}
		return v.awaitPod(ctx, claim, stopped, timeout)
	})
	cmd.Flags().StringVar(&to, "to", "", "Node to move the PVC to")
	cmd.Flags().DurationVar(&timeout, "wait", readyTimeout, "Maximum time to wait for the pod to become ready on the new node; 0 does not wait")
	return cmd
}

func (v *volumes) awaitPod(ctx context.Context, claim string, stopped time.Time, timeout time.Duration) error {
	defer output.Await(v.ErrOut, "the pod of PVC %s to be ready", claim)()
	if err := wait.PollUntilContextTimeout(ctx, 2*pollInterval, timeout, false, func(ctx context.Context) (bool, error) {
		users, _ := v.podsByPVC(ctx) // the next poll retries
		for _, p := range users[v.namespace+"/"+claim] {
			if podutils.IsPodReady(p) {
				fmt.Fprintf(v.Out, "pod %s is ready on %s, after a stop of %s\n", p.Name, p.Spec.NodeName, time.Since(stopped).Round(pollInterval))
				return true, nil
			}
		}
		return false, nil
	}); err != nil {
		return fmt.Errorf("PVC %s was moved, but its pod is not ready after %s: \"troupe why\" shows what the pod is waiting for", claim, timeout)
	}
	return nil
}

func (v *volumes) newFailover() *cobra.Command {
	var force bool
	cmd := v.pvcCommand(&cobra.Command{
		Use:   "failover PVC",
		Short: "Fail over a PVC to its standby copy",
		Long: templates.LongDesc(`
			Fail over a PVC whose node is lost to its standby copy. The other PVCs of its pod fail over
			with it. Writes made after the last copy are missing: run "troupe why pvc NAME" first to see
			how old the copy is.

			The data on the lost node is retained like that of a deleted PVC.`),
	}, func(ctx context.Context, claim string) error {
		defer output.Await(v.ErrOut, "PVC %s to switch to its standby copy", claim)()
		_, err := v.client.FailOverVolume(ctx, v.namespace, claim, sdk.FailoverOptions{Force: force, OnResult: func(r *sdk.VolumeResult) {
			asOf := r.AsOf.Local().Format(time.DateTime)
			if r.AsOf.IsZero() {
				asOf = "an unknown time"
			}
			fmt.Fprintf(v.Out, "%s is on %s, as of %s\n", r.Claim, r.Node, asOf)
		}})
		if err == nil {
			v.noteKeptData()
		}
		return err
	})
	cmd.Flags().BoolVar(&force, "force", false, "Fail over even if the PVC's node is reachable (for example, after a disk failure) or the pod cannot run on the standby node")
	return cmd
}
