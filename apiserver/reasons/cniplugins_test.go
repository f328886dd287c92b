package reasons_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/messages"
)

// nodeInMode returns a Node with a network mode: "cni" if CNI plugins set up its pods, or "no-service-rules" if Troupe
// does not route cluster IPs there.
func nodeInMode(name, cidr, mode string) *corev1.Node {
	n := &corev1.Node{ObjectMeta: meta("", name), Spec: corev1.NodeSpec{PodCIDR: cidr, PodCIDRs: []string{cidr}}}
	n.Annotations = map[string]string{clusternet.Annotation: mode}
	return n
}

// explainX runs "troupe why" on the object team/x, for a user who can read only the namespace team. says is what x's
// controller reports; nil means "is ready".
func explainX(t *testing.T, resource string, says *messages.Reason, objects ...api.Object) *messages.Reason {
	t.Helper()
	r, err := serve(t, []string{"*"}, map[string]*messages.Reason{"x": says}, objects...).GetReason(t.Context(), &messages.GetReason{Resource: resource, Namespace: "team", Name: "x"})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// x has 10.244.0.2. Nothing is reported if the other pod has another IP, has terminated, or is unreadable.
func TestADuplicatePodIPIsReportedToThoseWhoCanReadBothPods(t *testing.T) {
	pod := func(namespace, name, node, ip string, phase corev1.PodPhase) *corev1.Pod {
		return &corev1.Pod{
			ObjectMeta: meta(namespace, name), Spec: corev1.PodSpec{NodeName: node},
			Status: corev1.PodStatus{Phase: phase, PodIP: ip, PodIPs: []corev1.PodIP{{IP: ip}}, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}},
		}
	}
	for other, want := range map[*corev1.Pod]string{
		pod("team", "y", "n1", "10.244.0.2", corev1.PodRunning):   "its IP address 10.244.0.2 is also that of pod team/y on node n1",
		pod("team", "y", "n1", "10.244.0.3", corev1.PodRunning):   "",
		pod("team", "y", "n1", "10.244.0.2", corev1.PodSucceeded): "",
		pod("other", "y", "n1", "10.244.0.2", corev1.PodRunning):  "",
	} {
		got := flatten(explainX(t, "pods", nil, other, pod("team", "x", "n2", "10.244.0.2", corev1.PodRunning),
			nodeInMode("n1", "10.244.0.0/24", "cni"), nodeInMode("n2", "10.244.1.0/24", "cni")))
		if !strings.Contains(got, want) || want == "" && got != "pod x is ready" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// A headless Service needs no rules, so it gets no note.
func TestAServiceHasANoteWithoutServiceRules(t *testing.T) {
	for _, c := range []struct {
		mode, clusterIP string
		noted           bool
	}{{"no-service-rules", "10.96.0.5", true}, {"no-service-rules", corev1.ClusterIPNone, false}, {"cni", "10.96.0.5", false}} {
		r := explainX(t, "services", nil, nodeInMode("n1", "10.244.0.0/24", c.mode), &corev1.Service{ObjectMeta: meta("team", "x"), Spec: corev1.ServiceSpec{ClusterIP: c.clusterIP}})
		if strings.Contains(fmt.Sprint(r.Notes), "no Service rules on node n1") != c.noted {
			t.Errorf("%+v: unexpected notes %v", c, r.Notes)
		}
	}
}

// A variant (why.As) refines a reason's code, and selects its advice in the package catalog.
func TestNextStepsForCNIFailures(t *testing.T) {
	failed := func(variant catalog.Variant) *messages.Reason {
		return why.As(variant, why.Stuck("SandboxFailed", "is Pending"))
	}
	for says, want := range map[*messages.Reason]string{
		failed(catalog.BadAnnotation): "Correct the annotation",
		failed(catalog.PluginFailed):  "Check what the pod's annotations request",
		failed(catalog.Reserved):      "Request another",
		why.As(catalog.NoPodNetwork, why.Stuck("NodeNotReady", "is not ready")): "An administrator must install the network add-on",
	} {
		if got := explainX(t, "pods", says, &corev1.Pod{ObjectMeta: meta("team", "x")}).NextStep; !strings.HasPrefix(got, want) {
			t.Errorf("%s: unexpected next step %q", says.Text, got)
		}
	}
}
