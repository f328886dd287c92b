package volume

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/resource"
	cmddrain "k8s.io/kubectl/pkg/cmd/drain"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/drain"
	"k8s.io/kubectl/pkg/util/podutils"

	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/sdk"
)

const budgetRetry = time.Second

// NewDrain is kubectl's drain command with --move-volumes.
func NewDrain(a *connection.Agent, f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	cmd := cmddrain.NewCmdDrain(f, streams)
	moveVolumes := cmd.Flags().Bool("move-volumes", false, "Move the data of local PVCs to other nodes, and wait until their pods are ready there: for 5 minutes, or until --timeout.")
	evictPods := cmd.Run
	cmd.Run = func(cmd *cobra.Command, args []string) {
		if !*moveVolumes {
			evictPods(cmd, args)
			return
		}
		d := &volumeDrain{volumes: volumes{IOStreams: streams, agent: a}}
		cmdutil.CheckErr(d.drain(cmd, f, args, func() { evictPods(cmd, args) }))
	}
	return cmd
}

// volumeDrain moves the local volumes off the nodes that are being drained.
type volumeDrain struct {
	volumes
	helper         *drain.Helper
	sources        map[string]*corev1.Node // the nodes being drained, by name
	targets        []*corev1.Node          // the nodes that can receive volumes
	evicted        map[string]bool         // the pods that the drain removes, by NAMESPACE/NAME
	volumesPerNode map[string]int          // volumes, by node
}

// drain plans the moves, cordons the nodes and empties them.
func (d *volumeDrain) drain(cmd *cobra.Command, f cmdutil.Factory, args []string, evictPods func()) (err error) {
	if (len(args) == 0) == (cmdutil.GetFlagString(cmd, "selector") == "") { // both or neither
		return cmdutil.UsageErrorf(cmd, "specify either a node or --selector")
	}
	ctx := cmd.Context()
	if timeout := cmdutil.GetFlagDuration(cmd, "timeout"); timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	if d.helper, err = drainHelper(ctx, cmd, f, d.IOStreams); err != nil {
		return err
	}
	if d.client, err = d.agent.Client(); err != nil {
		return err
	}
	defer d.client.Close()
	if err := d.findNodes(ctx, f, args); err != nil {
		return err
	}
	groups, err := d.findVolumes(ctx)
	if err != nil {
		return err
	}
	for _, g := range groups { // refuse before anything has moved
		if _, err := d.rankTargets(ctx, g); err != nil {
			return err
		}
	}
	if len(groups) > 0 && !d.dryRun() {
		const cordon = true
		for _, node := range d.sources {
			if err := drain.RunCordonOrUncordon(d.helper, node, cordon); err != nil {
				return err
			}
		}
	}
	return d.moveAndEvict(ctx, groups, evictPods)
}

// moveAndEvict moves the volumes of controlled pods first, so that each pod stops only once. Pods without
// a controller hold their volumes until evictPods has deleted them. Finally it waits for the moved apps.
func (d *volumeDrain) moveAndEvict(ctx context.Context, groups []*volumeGroup, evictPods func()) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var apps []*movedApp
	watch := func(g *volumeGroup) {
		if !d.dryRun() && slices.ContainsFunc(g.pods, isLongRunning) {
			apps = append(apps, d.watchApp(ctx, g))
		}
	}
	var usedByBarePods []*volumeGroup
	for _, g := range groups {
		if g.hasBarePod() {
			usedByBarePods = append(usedByBarePods, g)
			continue
		}
		if err := d.move(ctx, g); err != nil {
			return err
		}
		watch(g)
	}
	evictPods()
	for _, g := range usedByBarePods {
		withoutPods := &volumeGroup{volumes: g.volumes, podsToPlace: g.podsToPlace} // evictPods has deleted them
		if err := d.move(ctx, withoutPods); err != nil {
			return err
		}
		watch(g)
	}
	if _, hasTimeout := ctx.Deadline(); !hasTimeout {
		defer time.AfterFunc(readyTimeout, cancel).Stop()
	}
	return d.awaitApps(ctx, apps)
}

func (d *volumeDrain) dryRun() bool { return d.helper.DryRunStrategy != cmdutil.DryRunNone }

// drainHelper selects the pods that kubectl's drain will, with the same flags.
func drainHelper(ctx context.Context, cmd *cobra.Command, f cmdutil.Factory, streams genericiooptions.IOStreams) (h *drain.Helper, err error) {
	h = &drain.Helper{
		Ctx: ctx, Out: streams.Out, ErrOut: streams.ErrOut,
		Force: cmdutil.GetFlagBool(cmd, "force"), IgnoreAllDaemonSets: cmdutil.GetFlagBool(cmd, "ignore-daemonsets"),
		DeleteEmptyDirData: cmdutil.GetFlagBool(cmd, "delete-emptydir-data"), DisableEviction: cmdutil.GetFlagBool(cmd, "disable-eviction"),
		Selector: cmdutil.GetFlagString(cmd, "selector"), PodSelector: cmdutil.GetFlagString(cmd, "pod-selector"),
	}
	if h.DryRunStrategy, err = cmdutil.GetDryRunStrategy(cmd); err != nil {
		return nil, err
	}
	h.Client, err = f.KubernetesClientSet()
	return h, err
}

// findNodes sorts the nodes into sources and targets. It fails, before anything has moved, where
// the drain would refuse a pod.
func (d *volumeDrain) findNodes(ctx context.Context, f cmdutil.Factory, args []string) error {
	builder := f.NewBuilder().Unstructured().ResourceNames("nodes", args...)
	if len(args) == 0 {
		builder = builder.ResourceTypes("nodes").LabelSelectorParam(d.helper.Selector)
	}
	selected, err := builder.SingleResourceType().Flatten().Do().Infos()
	if err != nil {
		return err
	}
	nodes, err := d.helper.Client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	d.sources, d.evicted = map[string]*corev1.Node{}, map[string]bool{}
	for i := range nodes.Items {
		node := &nodes.Items[i]
		if !slices.ContainsFunc(selected, func(info *resource.Info) bool { return info.Name == node.Name }) {
			if !node.Spec.Unschedulable && !witness.Is(node) && nodecondition.IsReady(node) {
				d.targets = append(d.targets, node)
			}
			continue
		}
		d.sources[node.Name] = node
		pods, errs := d.helper.GetPodsForDeletion(node.Name)
		if len(errs) > 0 {
			return fmt.Errorf("cannot drain node %s: %w", node.Name, errors.Join(errs...))
		}
		for _, pod := range pods.Pods() {
			d.evicted[pod.Namespace+"/"+pod.Name] = true
		}
	}
	return nil
}

// move moves a group to the best node that accepts it.
func (d *volumeDrain) move(ctx context.Context, g *volumeGroup) error {
	targets, err := d.rankTargets(ctx, g)
	if err != nil {
		return err
	}
	if d.dryRun() {
		for _, o := range g.volumes {
			fmt.Fprintf(d.Out, "PVC %s would move to %s (dry run)\n", persistent.ClaimOf(o.PersistentVolume), targets[0])
		}
		d.volumesPerNode[targets[0]] += len(g.volumes)
		return nil
	}
	if err := d.refreshPods(ctx, g); err != nil {
		return err
	}
	if err := d.awaitBudgets(ctx, g.pods); err != nil {
		return err
	}
	claim := g.volumes[0].Spec.ClaimRef // MoveVolume also moves the group's other volumes
	var failures error
	for _, target := range targets {
		stop := output.Await(d.ErrOut, "the data of PVC %s/%s to reach node %s", claim.Namespace, claim.Name, target)
		moved, err := d.client.MoveVolume(ctx, claim.Namespace, claim.Name, sdk.MoveOptions{Node: target, OnResult: func(r *sdk.VolumeResult) {
			fmt.Fprintf(d.Out, "PVC %s/%s moved to %s: %s\n", claim.Namespace, r.Claim, r.Node, formatTransfer(r.Sent, r.Duration))
		}})
		stop()
		d.volumesPerNode[target] += len(moved)
		if err == nil {
			return nil
		}
		failures = errors.Join(failures, fmt.Errorf("to node %s: %w", target, err))
		if len(moved) > 0 || ctx.Err() != nil {
			break // after a partial move, another target would split the group
		}
	}
	return fmt.Errorf("cannot move PVC %s/%s, and node %s stays cordoned:\n%w", claim.Namespace, claim.Name, g.volumes[0].status.Node, failures)
}

// awaitBudgets waits until the PodDisruptionBudgets allow each pod to stop, which a move does not check.
func (d *volumeDrain) awaitBudgets(ctx context.Context, pods []*corev1.Pod) error {
	if d.helper.DisableEviction {
		return nil
	}
	for _, pod := range pods {
		eviction := &policyv1.Eviction{
			ObjectMeta:    metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name},
			DeleteOptions: &metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}},
		}
		waiting := false
		if err := wait.PollUntilContextCancel(ctx, budgetRetry, true, func(ctx context.Context) (bool, error) {
			err := d.helper.Client.CoreV1().Pods(pod.Namespace).EvictV1(ctx, eviction)
			switch {
			case apierrors.IsNotFound(err):
				return true, nil
			case !apierrors.IsTooManyRequests(err):
				return true, err
			case !waiting:
				waiting = true
				fmt.Fprintf(d.ErrOut, "waiting until the PodDisruptionBudget of pod %s/%s allows it to stop\n", pod.Namespace, pod.Name)
			}
			return false, nil
		}); err != nil {
			return fmt.Errorf("pod %s/%s cannot be evicted, so its volumes were not moved: %w", pod.Namespace, pod.Name, err)
		}
	}
	if len(pods) < 2 {
		return nil
	}
	budgets, err := d.helper.Client.PolicyV1().PodDisruptionBudgets(pods[0].Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	return checkBudgets(budgets.Items, pods)
}

// checkBudgets fails if pods cannot stop together, which evictions in dry runs do not show.
func checkBudgets(budgets []policyv1.PodDisruptionBudget, pods []*corev1.Pod) error {
	for _, b := range budgets {
		selector, err := metav1.LabelSelectorAsSelector(b.Spec.Selector)
		if err != nil {
			return fmt.Errorf("PodDisruptionBudget %s/%s: %w", b.Namespace, b.Name, err)
		}
		var ready int32
		for _, pod := range pods {
			if podutils.IsPodReady(pod) && selector.Matches(labels.Set(pod.Labels)) {
				ready++
			}
		}
		if ready > b.Status.DisruptionsAllowed {
			return fmt.Errorf("%d pods share a PVC and must stop together, but PodDisruptionBudget %s/%s allows %d: change the budget, or add --disable-eviction", ready, b.Namespace, b.Name, b.Status.DisruptionsAllowed)
		}
	}
	return nil
}
