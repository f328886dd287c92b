package apiserver_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/kube-aggregator/pkg/client/clientset_generated/clientset"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
	words "github.com/troupe-sh/troupe/runtime/pod"
)

// An installed metrics-server takes over metrics.k8s.io, but Troupe's own metrics return while it is down. The fake
// extension responds with a FlunderList, and the built-in API with the node's 1Gi of memory.
func TestBuiltInMetricsReplaceAnUnavailableExtension(t *testing.T) {
	t.Parallel()
	for _, version := range []string{"v1", "v1beta1"} {
		t.Run(version, func(t *testing.T) {
			testMetricsFallback(t, schema.GroupVersion{Group: "metrics.k8s.io", Version: version})
		})
	}
}

func testMetricsFallback(t *testing.T, gv schema.GroupVersion) {
	s := apiservertest.StartControl(t, nil)
	s.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: apiservertest.Node}})
	s.Measure(&words.Usage{Node: words.Rates{CPU: 1e9, Memory: 1 << 30, At: time.Now(), Window: time.Second}})
	discovery := s.Client("").Discovery()
	nodes := func(want string) error {
		body, err := discovery.RESTClient().Get().AbsPath("/apis", gv.String(), "nodes").DoRaw(t.Context())
		if err != nil || !strings.Contains(string(body), want) {
			return fmt.Errorf("want %s: %s (%v)", want, body, err)
		}
		return nil
	}
	discovers := func(resource string) error {
		_, lists, err := discovery.ServerGroupsAndResources()
		for _, l := range lists {
			if err == nil && l.GroupVersion == gv.String() && slices.ContainsFunc(l.APIResources, func(r metav1.APIResource) bool { return r.Name == resource }) {
				return nil
			}
		}
		return fmt.Errorf("discovery lacks %s (%v)", resource, err)
	}

	// The extension (aggregation_test.go) serves any group version, with the one resource flunders.
	e := startExtension(t, s)
	apiServices := must.Get(clientset.NewForConfig(s.Config()))(t).ApiregistrationV1().APIServices()
	if _, err := apiServices.Create(t.Context(), e.apiService(gv), createOptions); err != nil {
		t.Fatal(err)
	}
	must.EventuallySucceed(t, time.Minute, "the extension serves the metrics", func() error { return nodes("FlunderList") })
	must.EventuallySucceed(t, time.Minute, "discovery has the extension's resources", func() error { return discovers("flunders") })
	must.EventuallySucceed(t, time.Minute, "clients prefer the extension's version", func() error {
		var group metav1.APIGroup
		err := discovery.RESTClient().Get().AbsPath("/apis", gv.Group).Do(t.Context()).Into(&group)
		if err != nil || group.PreferredVersion.Version != gv.Version {
			return fmt.Errorf("got %v (%v)", group, err)
		}
		return nil
	})

	e.http.Close()
	if err := nodes(`"memory":"1Gi"`); err != nil {
		t.Errorf("before the APIService is marked unavailable: %v", err)
	}
	broken := e.apiService(gv)
	broken.Spec.Service.Name = "missing" // unlike a closed port, this is noticed immediately
	if err := apiServices.Delete(t.Context(), broken.Name, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := apiServices.Create(t.Context(), broken, createOptions); err != nil {
		t.Fatal(err)
	}
	if out, failed := kubectl(t, s, "", "wait", "--for=condition=Available=False", "--timeout=60s", "apiservice/"+broken.Name); failed {
		t.Fatal(out)
	}
	must.EventuallySucceed(t, time.Minute, "discovery has the built-in resources", func() error { return discovers("nodes") })
	if err := nodes(`"memory":"1Gi"`); err != nil {
		t.Errorf("while the APIService is unavailable: %v", err)
	}
	metrics, err := discovery.RESTClient().Get().AbsPath("/metrics").DoRaw(t.Context())
	if want := `aggregator_unavailable_apiservice{name="` + broken.Name + `"} 1`; err != nil || !strings.Contains(string(metrics), want) {
		t.Errorf("/metrics lacks %s (%v)", want, err)
	}
}
