package guests

import (
	"context"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	"k8s.io/client-go/util/flowcontrol"
	"k8s.io/kubernetes/pkg/controller/cronjob"
	"k8s.io/kubernetes/pkg/controller/daemon"
	"k8s.io/kubernetes/pkg/controller/job"
	"k8s.io/kubernetes/pkg/controller/statefulset"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/cluster/informers"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// controllers is the import path prefix of Kubernetes' controllers.
const controllers = "k8s.io/kubernetes/pkg/controller/"

// All lists the guests: the controllers of kube-controller-manager that are embedded in the agent. Their worker
// counts, the numbers passed to Run, are Kubernetes' defaults. To change a controller's behavior without forking it,
// an entry wraps the informers that the controller reads. In each entry:
//
//   - Kinds and Left decide when it runs: while an object of Kinds exists, or Left reports remaining work.
//   - Account is the ServiceAccount as which it acts.
//   - Package attributes a panic to it.
//   - Scheduled restarts it when the wall clock jumps, because its timers stand for times of day.
var All = slices.Concat(workloads, policies, certificates, tokens, scaling, storage, devices, migrations)

// workloads lists the workload controllers.
var workloads = []Guest{
	{
		Name: "job", Why: "runs the pods of Jobs to completion", Kinds: []string{"jobs.batch"},
		Account: "job-controller", Package: controllers + "job", Left: hasTrackedPods,
		New: func(ctx context.Context, h Host) (func(context.Context), error) {
			// This informer keeps a jump of the wall clock from expiring a Job's time limits.
			jobs, err := newTimedJobs(h)
			if err != nil {
				return nil, err
			}
			c, err := job.NewController(ctx, h.Client, informers.ByLabels(h.Hub, h.Informers.Core().V1().Pods()), jobs, nil, nil)
			return func(ctx context.Context) { c.Run(ctx, 5) }, err
		},
	},
	{
		Name: "cronjob", Why: "creates Jobs on the schedule of each CronJob", Kinds: []string{"cronjobs.batch"},
		Account: "cronjob-controller", Package: controllers + "cronjob", Scheduled: true,
		New: func(ctx context.Context, h Host) (func(context.Context), error) {
			batch := h.Informers.Batch().V1()
			clock := cronClock{now: h.Now, started: h.Now()}
			// The two wrappers hide timestamps in the future, which a clock that ran ahead leaves behind. The
			// controller would otherwise start no Job until that date.
			c, err := cronjob.NewControllerV2(ctx, pastJobs{batch.Jobs(), clock}, pastCronJobs{batch.CronJobs(), clock, batch.Jobs().Lister()}, h.Client)
			return func(ctx context.Context) { c.Run(ctx, 5) }, err
		},
	},
	{
		Name: "statefulset", Why: "manages the pods of StatefulSets", Kinds: []string{"statefulsets.apps"},
		Account: "statefulset-controller", Package: controllers + "statefulset",
		New: func(ctx context.Context, h Host) (func(context.Context), error) {
			// awakeSets hides the StatefulSets that scale-to-zero has put to sleep, so that their pods are not
			// re-created.
			c := statefulset.NewStatefulSetController(ctx, h.Informers.Core().V1().Pods(), awakeSets{h.Informers.Apps().V1().StatefulSets(), h.Hub},
				h.Informers.Core().V1().PersistentVolumeClaims(), h.Informers.Apps().V1().ControllerRevisions(), h.Client)
			return func(ctx context.Context) { c.Run(ctx, 5) }, nil
		},
	},
	{
		Name: "daemonset", Why: "runs the pod of each DaemonSet on every eligible node", Kinds: []string{"daemonsets.apps"},
		Account: "daemon-set-controller", Package: controllers + "daemon",
		New: func(ctx context.Context, h Host) (func(context.Context), error) {
			c, err := daemon.NewDaemonSetsController(ctx, h.Informers.Apps().V1().DaemonSets(), h.Informers.Apps().V1().ControllerRevisions(),
				h.Informers.Core().V1().Pods(), daemonNodes{h.Informers.Core().V1().Nodes()}, h.Client, flowcontrol.NewBackOff(time.Second, 15*time.Minute))
			return func(ctx context.Context) { c.Run(ctx, 2) }, err
		},
	},
}

// hasTrackedPods reports whether a pod has the Job tracking finalizer, which the guest must remove even after
// the Job is deleted.
func hasTrackedPods(snapshot *journal.State) bool {
	return slices.ContainsFunc(snapshot.List("pods", ""), func(r *journal.Record) bool {
		return r.Mentions(batchv1.JobTrackingFinalizer) && slices.Contains(reconcile.Object(r).GetFinalizers(), batchv1.JobTrackingFinalizer)
	})
}
