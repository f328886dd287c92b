package nodemetrics

import (
	"cmp"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
)

var volumesDesc = prometheus.NewDesc("volume_manager_total_volumes", "Volumes that this node's pods need, and volumes that are set up.", []string{"state"}, nil)

// podMetrics are derived from the node's pods at each scrape, so they cost nothing otherwise.
// They miss a pod that is created and deleted between two scrapes.
type podMetrics struct {
	list       func() ([]*corev1.Pod, error)
	agentStart time.Time // an earlier agent has counted the pods that started before
	mounted    sync.Map  // from a pod's UID to its number of volumes

	mu           sync.Mutex
	startSeconds prometheus.Histogram
	counted      sets.Set[types.UID] // the existing pods that are in startSeconds
}

func newPodMetrics(list func() ([]*corev1.Pod, error)) *podMetrics {
	return &podMetrics{list: list, agentStart: time.Now().Truncate(time.Second), startSeconds: prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: "kubelet_pod_start_duration_seconds", Help: "Whole seconds from a pod's start time until all its containers had started.",
		Buckets: []float64{0.5, 1, 2, 3, 5, 10, 30, 60, 120, 300, 900, 3600},
	})}
}

// Describe implements [prometheus.Collector].
func (m *podMetrics) Describe(to chan<- *prometheus.Desc) {
	to <- volumesDesc
	m.startSeconds.Describe(to)
}

// Collect implements [prometheus.Collector].
func (m *podMetrics) Collect(to chan<- prometheus.Metric) {
	m.mu.Lock()
	defer m.mu.Unlock()
	pods, err := m.list()
	if err != nil {
		to <- prometheus.NewInvalidMetric(volumesDesc, err)
		return
	}
	desired, actual := 0, 0 // numbers of volumes
	counted := sets.New[types.UID]()
	for _, p := range pods {
		if p.Status.Phase != corev1.PodSucceeded && p.Status.Phase != corev1.PodFailed {
			desired += len(p.Spec.Volumes)
		}
		if m.counted.Has(p.UID) {
			counted.Insert(p.UID)
		} else if took, ok := startDuration(p); ok && !p.Status.StartTime.Time.Before(m.agentStart) {
			counted.Insert(p.UID)
			m.startSeconds.Observe(took.Seconds())
		}
	}
	m.counted = counted
	for _, n := range m.mounted.Range {
		actual += n.(int)
	}
	to <- prometheus.MustNewConstMetric(volumesDesc, prometheus.GaugeValue, float64(desired), "desired_state_of_world")
	to <- prometheus.MustNewConstMetric(volumesDesc, prometheus.GaugeValue, float64(actual), "actual_state_of_world")
	m.startSeconds.Collect(to)
}

// startDuration returns the time from the pod's start until its last container started. ok is false until all
// containers have started, and after a restart has replaced the time of a container's first start.
func startDuration(p *corev1.Pod) (took time.Duration, ok bool) {
	if p.Status.StartTime == nil || len(p.Status.ContainerStatuses) == 0 {
		return 0, false
	}
	for _, c := range p.Status.ContainerStatuses {
		running := cmp.Or(c.State.Running, &corev1.ContainerStateRunning{})
		terminated := cmp.Or(c.State.Terminated, &corev1.ContainerStateTerminated{})
		started := cmp.Or(running.StartedAt, terminated.StartedAt)
		hasStarted := started.Unix() > 0 // a failed start has the Unix epoch as its time
		if !hasStarted || c.RestartCount > 0 {
			return 0, false
		}
		took = max(took, started.Sub(p.Status.StartTime.Time))
	}
	return took, true
}
