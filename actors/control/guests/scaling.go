package guests

import (
	"context"
	"sync"
	"time"

	"k8s.io/kubernetes/pkg/controller/podautoscaler"
	"k8s.io/kubernetes/pkg/controller/podautoscaler/metrics"
	resourceclient "k8s.io/metrics/pkg/client/clientset/versioned/typed/metrics/v1beta1"
	"k8s.io/metrics/pkg/client/custom_metrics"
	"k8s.io/metrics/pkg/client/external_metrics"

	"github.com/troupe-sh/troupe/cluster/informers"
)

// scaling lists the autoscaling guests.
var scaling = []Guest{{
	Name: "autoscaler", Why: "scales workloads for HorizontalPodAutoscalers", Kinds: []string{"horizontalpodautoscalers.autoscaling"},
	Account: "horizontal-pod-autoscaler", Package: controllers + "podautoscaler", New: newAutoscaler,
}}

// These are Kubernetes' defaults, except for scaleEvery: metrics are at most 5s old here, against 15s in
// Kubernetes.
const (
	scaleEvery              = 5 * time.Second
	downscaleStabilization  = 5 * time.Minute
	tolerance               = 0.1
	cpuInitializationPeriod = 5 * time.Minute // CPU usage in this period may be due to the pod's startup
	initialReadinessDelay   = 30 * time.Second
)

func newAutoscaler(ctx context.Context, h Host) (func(context.Context), error) {
	scales, err := newScales(h)
	if err != nil {
		return nil, err
	}
	usage, err := resourceclient.NewForConfig(h.Config)
	if err != nil {
		return nil, err
	}
	external, err := external_metrics.NewForConfig(h.Config)
	if err != nil {
		return nil, err
	}
	versions := custom_metrics.NewAvailableAPIsGetter(h.Client.Discovery())
	pods := informers.ByLabels(h.Hub, informers.Listers(h.Hub).Core().V1().Pods()) // the controller lists pods but needs no pod events
	c := podautoscaler.NewHorizontalController(ctx, h.Client.CoreV1(), scales, h.Client.AutoscalingV2(), scales.mapper,
		metrics.NewRESTMetricsClient(usage, custom_metrics.NewForConfig(h.Config, scales.mapper, versions), external),
		h.Informers.Autoscaling().V2().HorizontalPodAutoscalers(), pods,
		scaleEvery, downscaleStabilization, tolerance, cpuInitializationPeriod, initialReadinessDelay)
	return scales.withRediscovery(func(ctx context.Context) {
		var wg sync.WaitGroup
		wg.Go(func() { custom_metrics.PeriodicallyInvalidate(versions, time.Minute, ctx.Done()) })
		const workers = 5
		c.Run(ctx, workers)
		wg.Wait()
	}), nil
}
