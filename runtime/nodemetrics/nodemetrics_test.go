package nodemetrics_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/nodemetrics"
	"github.com/troupe-sh/troupe/runtime/pod"
)

func setUp(pods ...*corev1.Pod) (*nodemetrics.Metrics, *prometheus.Registry) {
	r := prometheus.NewPedanticRegistry()
	return nodemetrics.New(r, r, func() ([]*corev1.Pod, error) { return pods, nil }), r
}

// expect checks that r has all the lines, and returns its text.
func expect(t *testing.T, r *prometheus.Registry, lines ...string) string {
	t.Helper()
	families, err := r.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var text strings.Builder
	for _, f := range families {
		if _, err := expfmt.MetricFamilyToText(&text, f); err != nil {
			t.Fatal(err)
		}
	}
	for _, line := range lines {
		if !strings.Contains(text.String(), "\n"+line+"\n") {
			t.Errorf("no %s in:\n%s", line, &text)
		}
	}
	return text.String()
}

// A probe that finishes after its pod was removed must not bring the series back.
func TestProbeSeriesEndWithTheirPod(t *testing.T) {
	m, r := setUp()
	c := &corev1.Container{Name: "c", LivenessProbe: &corev1.Probe{}, ReadinessProbe: &corev1.Probe{}}
	target := pod.Target{Pod: &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "n", Name: "p", UID: "u"}}, Container: c}
	for _, a := range []pod.Answer{{Outcome: pod.Passed}, {Outcome: pod.Warned}, {Outcome: pod.Failed}, {Err: errors.New("no runtime")}} {
		m.Probed(t.Context(), target, c.LivenessProbe, a, time.Now())
	}
	// A warning counts as successful. A probe with an error counts as unknown, and is the only one without a duration.
	const series = `prober_probe_total{container="c",namespace="n",pod="p",pod_uid="u",probe_type="Liveness",result=`
	expect(t, r, series+`"successful"} 2`, series+`"failed"} 1`, series+`"unknown"} 1`,
		`prober_probe_duration_seconds_count{container="c",namespace="n",pod="p",probe_type="Liveness"} 3`)

	if err := m.Runtime(fake.New(fake.Options{})).RemoveSandbox(t.Context(), "u"); err != nil {
		t.Fatal(err)
	}
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	m.Probed(cancelled, target, c.ReadinessProbe, pod.Answer{Outcome: pod.Failed}, time.Now())
	if text := expect(t, r); strings.Contains(text, "prober_") {
		t.Errorf("a removed pod has series:\n%s", text)
	}
}

// An eviction's signal is derived from the pod's status message. The other signals' series exist with the value 0.
func TestRuntimeOperationsAndEvictions(t *testing.T) {
	m, r := setUp()
	if err := m.Runtime(fake.New(fake.Options{})).Start(t.Context(), "missing"); !errors.Is(err, container.ErrNotFound) {
		t.Errorf("start a missing container: %v", err)
	}
	m.Evicted(&corev1.Pod{Status: corev1.PodStatus{Message: "The node was low on resource: memory. Container c was using 1Gi"}})
	expect(t, r,
		`kubelet_runtime_operations_total{operation_type="start_container"} 1`, `kubelet_runtime_operations_errors_total{operation_type="start_container"} 1`,
		`kubelet_evictions{eviction_signal="memory.available"} 1`, `kubelet_evictions{eviction_signal="ephemeralcontainerfs.limit"} 0`)
}

type volumes struct{ nodemetrics.Volumes }

func (volumes) Setup(context.Context, *corev1.Pod, api.Sources) (pod.VolumePaths, error) {
	return nil, nil
}

func (volumes) Teardown(context.Context, types.UID) error { return nil }

// Repeated scrapes and setups count nothing twice. Only fresh has a start duration: adopted started before this agent,
// and waiting has not started. Each pod has two volumes.
func TestPodsAreCountedOnce(t *testing.T) {
	started := func(uid types.UID, at time.Time, took time.Duration) *corev1.Pod {
		return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: uid}, Spec: corev1.PodSpec{Volumes: make([]corev1.Volume, 2)}, Status: corev1.PodStatus{
			StartTime:         &metav1.Time{Time: at},
			ContainerStatuses: []corev1.ContainerStatus{{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(at.Add(took))}}}},
		}}
	}
	later := time.Now().Add(time.Hour)
	fresh, adopted, waiting := started("a", later, 3*time.Second), started("b", later.Add(-2*time.Hour), time.Minute), started("c", later, 0)
	waiting.Status.ContainerStatuses[0].State.Running = nil
	m, r := setUp(fresh, adopted, waiting)
	v := m.Volumes(volumes{})
	for range 2 {
		if _, err := v.Setup(t.Context(), fresh, api.Sources{}); err != nil {
			t.Fatal(err)
		}
		expect(t, r, "kubelet_pod_start_duration_seconds_count 1", "kubelet_pod_start_duration_seconds_sum 3",
			`volume_manager_total_volumes{state="desired_state_of_world"} 6`, `volume_manager_total_volumes{state="actual_state_of_world"} 2`)
	}
	if err := v.Teardown(t.Context(), fresh.UID); err != nil {
		t.Fatal(err)
	}
	expect(t, r, `volume_manager_total_volumes{state="actual_state_of_world"} 0`, `storage_operation_duration_seconds_count{operation_name="volume_mount",status="success"} 2`)
}

func TestAFailedStartHasNoStartDuration(t *testing.T) {
	startError := &corev1.ContainerStateTerminated{Reason: "StartError", StartedAt: metav1.Unix(0, 0)}
	_, r := setUp(&corev1.Pod{Status: corev1.PodStatus{
		StartTime:         &metav1.Time{Time: time.Now().Add(time.Hour)},
		ContainerStatuses: []corev1.ContainerStatus{{State: corev1.ContainerState{Terminated: startError}}},
	}})
	expect(t, r, "kubelet_pod_start_duration_seconds_count 0")
}
