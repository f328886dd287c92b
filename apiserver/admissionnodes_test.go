package apiserver_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// s.Must stores an object without admission. A want of "<nil>" is a printed nil error: the request succeeds.

// Annotations override a node's failure timeouts. An administrator can set valid ones, but the node cannot, and no
// client can change those that Troupe maintains. The accepted last case makes the cluster require the feature.
func TestAnnotationsOfNodesAreChecked(t *testing.T) {
	t.Parallel()
	s := apiservertest.Start(t, nil)
	s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: metav1.NamespaceSystem}})
	s.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}})
	admin, config := s.Client("application/json"), s.Config()
	config.Impersonate = rest.ImpersonationConfig{UserName: "system:node:n", Groups: []string{"system:masters"}}
	node := kubernetes.NewForConfigOrDie(config)
	for _, c := range []struct {
		client           *kubernetes.Clientset
		key, value, want string
		subresource      []string
	}{
		{admin, liveness.LeaseAnnotation, "1h", "must be a duration between 5s and 5m", nil},
		{admin, liveness.SilenceAnnotation, "30", "metadata.annotations[troupe.sh/failure-silence]", nil},
		{admin, liveness.LeaseAnnotation, "1m", "through a subresource", []string{"status"}},
		{node, liveness.UnreachableAnnotation, "1h", "a node cannot set failure timeouts", nil},
		{admin, liveness.LongestLeaseAnnotation, "1s", "cannot be changed", []string{"status"}},
		{admin, liveness.OtherSiteAnnotation, "true", "cannot be changed", nil},
		// The annotation marks a witness, a server that runs no workloads. A node must rejoin to change that role.
		{admin, witness.Annotation, "true", "troupe leave", nil},
		{admin, liveness.LeaseAnnotation, "1m", "<nil>", nil},
	} {
		patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, c.key, c.value)
		if _, err := c.client.CoreV1().Nodes().Patch(t.Context(), "n", types.MergePatchType, patch, metav1.PatchOptions{}, c.subresource...); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s=%s: %v, want %q", c.key, c.value, err, c.want)
		}
	}
	// The hub is the server's replica of the cluster state.
	if !features.IsEnabled(s.Journal.Hub(), features.NodeTimeouts) {
		t.Error("an older leader could still take over, and would not wait for the lease")
	}
}

// During an upgrade, a node holds a longer lease for its at-most-once pods, which must never run twice. The Node object
// records that, so it must stay until the lease has ended or the node is known to be off.
func TestANodeWithTheLeaseOfAnUpgradeCannotBeDeleted(t *testing.T) {
	t.Parallel()
	s := apiservertest.Start(t, nil)
	long := map[string]string{liveness.LongestLeaseAnnotation: "1m5s"}
	for _, n := range []*corev1.Node{
		{ObjectMeta: metav1.ObjectMeta{Name: "upgraded", Annotations: long}},
		{ObjectMeta: metav1.ObjectMeta{Name: "ordinary"}},
		{
			ObjectMeta: metav1.ObjectMeta{Name: "off", Annotations: long},
			Spec:       corev1.NodeSpec{Taints: []corev1.Taint{{Key: corev1.TaintNodeOutOfService, Effect: corev1.TaintEffectNoExecute}}},
		},
		{ObjectMeta: metav1.ObjectMeta{Name: "expired", Annotations: map[string]string{liveness.LongestLeaseAnnotation: "1m5s", liveness.LeaseEnded: "2026-01-01T00:00:00Z"}}},
	} {
		s.Must(n)
		want := "<nil>"
		if n.Name == "upgraded" {
			want = "holds a lease of up to 1m5s"
		}
		if err := s.Client("application/json").CoreV1().Nodes().Delete(t.Context(), n.Name, metav1.DeleteOptions{}); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %q", n.Name, err, want)
		}
	}
}

// A witness is a server that runs no workloads. Neither spec.nodeName nor a Binding may get around the scheduler.
func TestPodsCannotBeBoundToAWitness(t *testing.T) {
	t.Parallel()
	s := apiservertest.Start(t, nil)
	s.Must(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "w", Annotations: map[string]string{witness.Annotation: "true"}}})
	pods := s.Client("application/json").CoreV1().Pods("default")
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "p"},
		Spec:       corev1.PodSpec{NodeName: "w", AutomountServiceAccountToken: new(false), Containers: []corev1.Container{{Name: "c", Image: "app"}}},
	}
	_, named := pods.Create(t.Context(), pod, metav1.CreateOptions{})
	pod.Spec.NodeName = ""
	if _, err := pods.Create(t.Context(), pod, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	bound := pods.Bind(t.Context(), &corev1.Binding{ObjectMeta: pod.ObjectMeta, Target: corev1.ObjectReference{Kind: "Node", Name: "w"}}, metav1.CreateOptions{})
	for _, err := range []error{named, bound} {
		if !strings.Contains(fmt.Sprint(err), "node w is a witness") {
			t.Errorf("got %v, want an error that w is a witness", err)
		}
	}
}
