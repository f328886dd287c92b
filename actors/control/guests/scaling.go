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

// scaling changes how many pods there are by what they use.
var scaling = []Guest{{
	Name: "autoscaler", Why: "scales workloads for HorizontalPodAutoscalers", Kinds: []string{"horizontalpodautoscalers.autoscaling"},
	Account: "horizontal-pod-autoscaler", Package: controllers + "podautoscaler", New: newAutoscaler,
}}

// Kubernetes' own settings, but for the first: usage is at most five seconds old here,
// and there a quarter of a minute.
const (
	scaleEvery = 5 * time.Second
	scaleDown  = 5 * time.Minute // how long less has to be enough
	tolerance  = 0.1
	cpuStarts  = 5 * time.Minute // what a pod uses meanwhile may be its start
	readyFirst = 30 * time.Second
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
	pods := informers.ByLabels(h.Hub, informers.Listers(h.Hub).Core().V1().Pods()) // it wants to hear of none
	c := podautoscaler.NewHorizontalController(ctx, h.Client.CoreV1(), scales, h.Client.AutoscalingV2(), scales.mapper,
		metrics.NewRESTMetricsClient(usage, custom_metrics.NewForConfig(h.Config, scales.mapper, versions), external),
		h.Informers.Autoscaling().V2().HorizontalPodAutoscalers(), pods,
		scaleEvery, scaleDown, tolerance, cpuStarts, readyFirst)
	return scales.beside(func(ctx context.Context) {
		var both sync.WaitGroup
		both.Go(func() { custom_metrics.PeriodicallyInvalidate(versions, time.Minute, ctx.Done()) })
		c.Run(ctx, 5)
		both.Wait()
	}), nil
}
