package apiserver_test

import (
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	metricsclient "k8s.io/metrics/pkg/client/clientset/versioned"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	words "github.com/troupe-sh/troupe/runtime/pod"
)

var measuredAt = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// rates takes nanocores and bytes.
func rates(cpu, memory int64) words.Rates {
	return words.Rates{CPU: cpu, Memory: memory, At: measuredAt, Window: 15 * time.Second}
}

// createMeasuredPods creates nodes and pods, and sets their usage: a and b are running and measured, c is running but
// not measured, and d is measured but has terminated. Only the node n1 (apiservertest.Node) is measured. Each pod has
// the label app=NAME.
func createMeasuredPods(t *testing.T, s *apiservertest.Server) {
	t.Helper()
	s.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: apiservertest.Node, Labels: map[string]string{"disk": "ssd"}}})
	s.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "elsewhere"}})
	u := &words.Usage{Node: rates(1_500_000_000, 3<<30), Pods: map[types.UID]words.PodUsage{}}
	for i, name := range []string{"a", "b", "c", "d"} {
		p := pod(name)
		p.Spec.NodeName = apiservertest.Node
		o := s.Must(p).DeepCopyObject().(*corev1.Pod)
		if o.Status.Phase = corev1.PodRunning; name == "d" {
			o.Status.Phase = corev1.PodSucceeded
		}
		s.Change(command.Change{Op: command.Status, Key: api.KeyOf(o), Object: o, UID: o.UID})
		if name != "c" {
			u.Pods[o.UID] = words.PodUsage{At: measuredAt, Window: 15 * time.Second, Containers: []words.ContainerUsage{
				{Name: "c", Rates: rates(250_000_000, int64(i+1)<<20)}, {Name: "side", Rates: rates(1, 1<<10)},
			}}
		}
	}
	s.Measure(u)
}

// The API server serves metrics.k8s.io itself, without metrics-server.
func TestMetrics(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	for _, content := range []string{"application/json", "application/vnd.kubernetes.protobuf"} {
		config := s.Config()
		config.ContentType = content
		c, err := metricsclient.NewForConfig(config)
		if err != nil {
			t.Fatal(err)
		}
		metrics := c.MetricsV1beta1()
		if content == "application/json" {
			if _, err := metrics.PodMetricses("").List(ctx, metav1.ListOptions{}); !apierrors.IsServiceUnavailable(err) {
				t.Errorf("before anything is measured: %v", err)
			}
			createMeasuredPods(t, s)
		}
		list, err := metrics.PodMetricses("default").List(ctx, metav1.ListOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if len(list.Items) != 2 || list.Items[0].Name != "a" || list.Items[1].Name != "b" {
			t.Fatalf("%s: got %+v, want pods a and b", content, list.Items)
		}
		a := list.Items[0]
		if got := a.Containers[0].Usage; got.Cpu().String() != "250m" || got.Memory().String() != "1Mi" || a.Containers[0].Name != "c" {
			t.Errorf("%s: wrong container usage: %+v", content, a.Containers)
		}
		if cpu := a.Containers[1].Usage.Cpu().String(); cpu != "1n" {
			t.Errorf("%s: CPU is %s, want 1n", content, cpu)
		}
		if !a.Timestamp.Time.Equal(measuredAt) || a.Window.Duration != 15*time.Second || a.Labels["app"] != "a" {
			t.Errorf("%s: wrong timestamp, window or labels: %+v", content, a)
		}
		list, err = metrics.PodMetricses("").List(ctx, metav1.ListOptions{LabelSelector: "app in (b, c)"})
		if err != nil || len(list.Items) != 1 || list.Items[0].Name != "b" {
			t.Errorf("%s: by label: %+v, %v", content, list, err)
		}
		list, err = metrics.PodMetricses("").List(ctx, metav1.ListOptions{FieldSelector: "metadata.name=a"})
		if err != nil || len(list.Items) != 1 || list.Items[0].Name != "a" {
			t.Errorf("%s: by field: %+v, %v", content, list, err)
		}
		one, err := metrics.PodMetricses("default").Get(ctx, "b", metav1.GetOptions{})
		if err != nil || one.Containers[0].Usage.Memory().Value() != 2<<20 {
			t.Errorf("%s: got %+v, %v; want 2Mi of memory", content, one, err)
		}
		for _, name := range []string{"c", "d", "none"} {
			_, err := metrics.PodMetricses("default").Get(ctx, name, metav1.GetOptions{})
			if !apierrors.IsNotFound(err) || err.Error() != `pods.metrics.k8s.io "`+name+`" not found` {
				t.Errorf("%s: pod %s: %v, want NotFound", content, name, err)
			}
		}
		nodes, err := metrics.NodeMetricses().List(ctx, metav1.ListOptions{})
		if err != nil || len(nodes.Items) != 1 || nodes.Items[0].Name != apiservertest.Node {
			t.Fatalf("%s: got %+v, %v; want only the measured node", content, nodes, err)
		}
		if n := nodes.Items[0]; n.Usage.Cpu().String() != "1500m" || n.Usage.Memory().String() != "3Gi" || n.Labels["disk"] != "ssd" {
			t.Errorf("%s: wrong node usage or labels: %+v", content, n)
		}
		if _, err := metrics.NodeMetricses().Get(ctx, "elsewhere", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			t.Errorf("%s: unmeasured node: %v, want NotFound", content, err)
		}
	}
}

// A pod's row adds up its containers: 250m + 1n of CPU, and 1Mi or 2Mi + 1Ki of memory.
func TestMetricsAsATable(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	createMeasuredPods(t, s)
	for path, want := range map[string][][]any{
		"namespaces/default/pods":   {{"a", "250000001n", "1025Ki", "15s"}, {"b", "250000001n", "2049Ki", "15s"}},
		"namespaces/default/pods/a": {{"a", "250000001n", "1025Ki", "15s"}},
		"nodes":                     {{"n1", "1500m", "3Gi", "15s"}},
	} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/apis/metrics.k8s.io/v1beta1/"+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Accept", "application/json;as=Table;v=v1;g=meta.k8s.io")
		response, err := s.HTTP().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		b, err := io.ReadAll(response.Body)
		if err != nil {
			t.Fatal(err)
		}
		var table metav1.Table
		if err := json.Unmarshal(b, &table); err != nil || table.Kind != "Table" {
			t.Fatalf("%s is not a Table: %v: %s", path, err, b)
		}
		var got [][]any
		for _, row := range table.Rows {
			got = append(got, row.Cells)
		}
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("%s: rows (-want +got): %s", path, d)
		}
	}
}

func TestMetricsAreDiscovered(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	groups, resources, err := s.Client("").Discovery().ServerGroupsAndResources()
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, g := range groups {
		names = append(names, g.Name)
	}
	if !slices.Contains(names, "metrics.k8s.io") {
		t.Errorf("metrics.k8s.io is not among the groups %v", names)
	}
	verbs := map[string][]string{}
	for _, l := range resources {
		for _, r := range l.APIResources {
			if l.GroupVersion == "metrics.k8s.io/v1beta1" {
				verbs[r.Kind] = r.Verbs
			}
		}
	}
	if d := cmp.Diff(map[string][]string{"PodMetrics": {"get", "list"}, "NodeMetrics": {"get", "list"}}, verbs); d != "" {
		t.Errorf("resources: %s", d)
	}
}
