package apiservertest_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/container/fake"
)

// read gets path with the given Accept header.
func read(t *testing.T, s *apiservertest.Server, path, accept string) (kind, text string) {
	t.Helper()
	q, err := http.NewRequest(http.MethodGet, "http://agent"+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	q.Header.Set("Accept", accept)
	r, err := s.HTTP().Do(q)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	if err != nil || r.StatusCode != http.StatusOK {
		t.Fatalf("GET %s: %s, %v: %s", path, r.Status, err, b)
	}
	return r.Header.Get("Content-Type"), string(b)
}

// scrapeMetrics scrapes path and parses the response with Prometheus' parser.
func scrapeMetrics(t *testing.T, s *apiservertest.Server, path string) map[string]*dto.MetricFamily {
	t.Helper()
	_, text := read(t, s, path, "text/plain")
	p := expfmt.NewTextParser(model.LegacyValidation)
	all, err := p.TextToMetricFamilies(strings.NewReader(text))
	if err != nil {
		t.Fatalf("parse %s: %v\n%s", path, err, text)
	}
	return all
}

// requireSeries returns the value of the only series in a family with the given labels, each NAME=VALUE.
func requireSeries(t *testing.T, all map[string]*dto.MetricFamily, family string, labels ...string) float64 {
	t.Helper()
	var found []float64
	for _, m := range all[family].GetMetric() {
		has := 0
		for _, l := range m.GetLabel() {
			for _, want := range labels {
				if want == l.GetName()+"="+l.GetValue() {
					has++
				}
			}
		}
		if has == len(labels) {
			found = append(found, m.GetGauge().GetValue()+m.GetCounter().GetValue())
		}
	}
	if len(found) != 1 {
		t.Errorf("%s %v: %v, want one", family, labels, found)
		return 0
	}
	return found[0]
}

func TestTheMetricsFormatFollowsTheAcceptHeader(t *testing.T) {
	s := apiservertest.Start(t, nil)
	if kind, text := read(t, s, "/metrics", "text/plain"); !strings.HasPrefix(kind, "text/plain; version=0.0.4") || !strings.Contains(text, "\ngo_goroutines ") {
		t.Errorf("want the text format, got %s: %s", kind, text)
	}
	if kind, text := read(t, s, "/metrics", "application/openmetrics-text; version=1.0.0"); !strings.HasPrefix(kind, "application/openmetrics-text") || !strings.HasSuffix(text, "# EOF\n") {
		t.Errorf("want OpenMetrics, got %s: %s", kind, text)
	}
}

// The agent's own metrics are per kind, never per object. The margin of 100 allows for series that first appear between
// the two scrapes.
func TestTheSeriesCountDoesNotGrowWithPods(t *testing.T) {
	s := apiservertest.Start(t, nil)
	before := countSeries(scrapeMetrics(t, s, "/metrics"))
	const pods = 150_000
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "p"}}
	value, err := api.Encode(p)
	if err != nil {
		t.Fatal(err)
	}
	storePods(t, s, pods, value)
	all := scrapeMetrics(t, s, "/metrics")
	for _, m := range all["apiserver_resource_objects"].GetMetric() {
		if m.GetLabel()[1].GetValue() == "pods" && m.GetGauge().GetValue() != pods {
			t.Errorf("the metric counts %v pods, want all", m.GetGauge().GetValue())
		}
	}
	if after := countSeries(all); after > 5000 || after > before+100 {
		t.Errorf("%d series, and %d before there were pods", after, before)
	}
}

// storePods writes pods directly into the replica.
func storePods(t testing.TB, s *apiservertest.Server, pods int, value []byte) {
	t.Helper()
	changes := make([]journal.Change, pods)
	for i := range changes {
		changes[i] = journal.Change{Key: api.Key{Resource: "pods", Namespace: "default", Name: fmt.Sprintf("p-%d", i)}, Value: value}
	}
	state := s.Journal.Hub().Snapshot()
	next, err := state.Apply(state.Epoch().Term, journal.Entry{Epoch: state.Epoch(), Base: state.Seq(), Changes: changes})
	if err != nil {
		t.Fatal(err)
	}
	s.Journal.Hub().Publish(next)
}

// countSeries counts as Prometheus does.
func countSeries(all map[string]*dto.MetricFamily) (n int) {
	for _, f := range all {
		for _, m := range f.GetMetric() {
			n += 1 + len(m.GetHistogram().GetBucket()) + len(m.GetSummary().GetQuantile())
			if m.GetHistogram() != nil || m.GetSummary() != nil {
				n++
			}
		}
	}
	return n
}

// runPod creates a pod with a running container on the node of s. That node is n1. The fake runtime reports 3 MiB of
// memory for the container, whose ID is "id". The ID in the pod's status tests the escaping of label values.
func runPod(t *testing.T, s *apiservertest.Server, name string) *corev1.Pod {
	t.Helper()
	s.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: apiservertest.Node}})
	p := s.Must(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec:       corev1.PodSpec{NodeName: apiservertest.Node, Containers: []corev1.Container{{Name: "c", Image: "app:1"}}},
	}).DeepCopyObject().(*corev1.Pod)
	p.Status = corev1.PodStatus{
		Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{{Name: "c", Image: "app:1", ContainerID: "a \"text\"\nof two lines"}},
	}
	s.Change(command.Change{Op: command.Status, Key: api.KeyOf(p), Object: p, UID: p.UID})
	of := container.Pod{Namespace: "default", Name: name, UID: string(p.UID)}
	s.Runtime.AddImage("app:1", fake.Behaviour{CPU: 0.5, Memory: 3 << 20})
	ctx := t.Context()
	if err := s.Runtime.Configure(ctx, container.Network{PodCIDR: netip.MustParsePrefix("10.244.0.0/24")}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Runtime.RunSandbox(ctx, container.SandboxSpec{ID: of.UID, Pod: of}); err != nil {
		t.Fatal(err)
	}
	if err := s.Runtime.Create(ctx, container.Spec{ID: "id", Sandbox: of.UID, Pod: of, Name: "c", Image: "app:1"}); err != nil {
		t.Fatal(err)
	}
	if err := s.Runtime.Start(ctx, "id"); err != nil {
		t.Fatal(err)
	}
	return p
}

func TestResourceUsageEndpoints(t *testing.T) {
	s := apiservertest.Start(t, nil)
	p := runPod(t, s, "web")
	for _, path := range []string{"/metrics/cadvisor", "/api/v1/nodes/n1/proxy/metrics/cadvisor", "/api/v1/nodes/n1:10250/proxy/metrics/cadvisor"} {
		all := scrapeMetrics(t, s, path)
		if got := requireSeries(t, all, "container_memory_working_set_bytes", "container=c", "pod=web", "namespace=default", "image=app:1", "name=id"); got != 3<<20 {
			t.Errorf("%s: the container has %v bytes", path, got)
		}
		requireSeries(t, all, "container_cpu_usage_seconds_total", "id=/")
		requireSeries(t, all, "container_network_receive_bytes_total", "pod=web", "container=", "interface=eth0")
	}
	all := scrapeMetrics(t, s, "/metrics/resource")
	if got := requireSeries(t, all, "pod_memory_working_set_bytes", "pod=web"); got != 3<<20 {
		t.Errorf("the pod has %v bytes", got)
	}
	requireSeries(t, all, "node_cpu_usage_seconds_total")
	requireSeries(t, all, "container_start_time_seconds", "container=c")

	var sum v1alpha1.Summary
	_, text := read(t, s, "/stats/summary", "application/json")
	if err := json.Unmarshal([]byte(text), &sum); err != nil {
		t.Fatal(err)
	}
	if len(sum.Pods) != 1 || sum.Pods[0].PodRef.UID != string(p.UID) || len(sum.Pods[0].Containers) != 1 || *sum.Pods[0].Containers[0].Memory.WorkingSetBytes != 3<<20 ||
		sum.Node.NodeName != apiservertest.Node || sum.Node.CPU.UsageCoreNanoSeconds == nil {
		t.Errorf("unexpected summary: %s", text)
	}
	var onlyFS v1alpha1.Summary
	_, text = read(t, s, "/stats/summary?only_fs=true", "application/json")
	if err := json.Unmarshal([]byte(text), &onlyFS); err != nil || len(onlyFS.Pods) > 0 || *onlyFS.Node.Fs.CapacityBytes != *sum.Node.Fs.CapacityBytes {
		t.Errorf("unexpected summary with only_fs: %s", text)
	}
}

// /metrics/state has the series of kube-state-metrics. "aHVudGVyMg" is hunter2 in base64.
func TestObjectStateMetrics(t *testing.T) {
	s := apiservertest.Start(t, nil)
	p := runPod(t, s, "web")
	s.Must(&corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "key"}, StringData: map[string]string{"k": "hunter2"}, Data: map[string][]byte{"d": []byte("hunter2")}})
	all := scrapeMetrics(t, s, "/metrics/state")
	for phase, want := range map[string]float64{"Running": 1, "Pending": 0} {
		if got := requireSeries(t, all, "kube_pod_status_phase", "namespace=default", "pod=web", "phase="+phase); got != want {
			t.Errorf("kube_pod_status_phase for %s is %v", phase, got)
		}
	}
	requireSeries(t, all, "kube_pod_info", "pod=web", "node=n1")
	requireSeries(t, all, "kube_pod_container_info", "pod=web", "container=c", "image_spec=app:1")
	requireSeries(t, all, "kube_node_info", "node=n1")
	requireSeries(t, all, "kube_secret_info", "secret=key")
	requireSeries(t, all, "kube_namespace_status_phase", "namespace=default", "phase=Active")
	encoded, err := api.Encode(p)
	if err != nil {
		t.Fatal(err)
	}
	storePods(t, s, 2000, encoded) // enough to be compressed in chunks
	if got := len(scrapeMetrics(t, s, "/metrics/state")["kube_pod_info"].GetMetric()); got != 2001 {
		t.Errorf("%d pods of 2001", got)
	}
	if _, text := read(t, s, "/metrics/state", "text/plain"); strings.Contains(text, "hunter2") || strings.Contains(text, "aHVudGVyMg") {
		t.Error("the metrics contain a Secret's value")
	}
}

// The path /metrics/targets is for Prometheus' HTTP service discovery. Other nodes are scraped through this node's
// proxy. "agent" is the host in the URLs of the helper read.
func TestTargets(t *testing.T) {
	s := apiservertest.Start(t, nil)
	for _, name := range []string{apiservertest.Node, "n2"} {
		s.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
	}
	want := `[{"targets":["agent"],"labels":{"__meta_troupe_path":"","node":"n1"}},{"targets":["agent"],"labels":{"__meta_troupe_path":"/api/v1/nodes/n2/proxy","node":"n2"}}]` + "\n"
	if kind, text := read(t, s, "/metrics/targets", "*/*"); kind != "application/json" || text != want {
		t.Errorf("unexpected targets, as %s: %s", kind, text)
	}
}
