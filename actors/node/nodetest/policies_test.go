package nodetest_test

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/netproxy/policyset"
)

// w.Filter is the node's fake packet filter, which the actor node/policies fills from the NetworkPolicies.
// w.Filter.Fail rejects all changes until it is called with nil, and w.Why returns the output of "troupe why". In
// w.Want, "c#0" is the pod's only container, without restarts.

func guarded(p *corev1.Pod) { p.Labels = map[string]string{"guarded": "yes"} }

// guard creates a NetworkPolicy that denies all ingress to the guarded pods.
func guard(w *nodetest.World) api.Key {
	np := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "guard"}, Spec: networkingv1.NetworkPolicySpec{
		PodSelector: metav1.LabelSelector{MatchLabels: map[string]string{"guarded": "yes"}}, PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress},
	}}
	w.Must(command.Change{Op: command.Create, Key: api.KeyOf(np), Object: np})
	w.Advance(0)
	return api.KeyOf(np)
}

// isolated reports whether the filter restricts ingress to ip.
func isolated(w *nodetest.World, ip string) bool {
	return w.Filter.Rules() != nil && w.Filter.Rules().Isolated[policyset.Ingress][netip.MustParseAddr(ip)] != ""
}

func TestNoPodRunsBeforeItsPoliciesAreInForce(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Filter.Fail(errors.New("no memory"))
		guard(w)
		p := w.Make(nodetest.Pod("db", guarded))
		w.Make(nodetest.Pod("web"))
		w.Advance(30 * time.Second)
		w.Want("web", "Running, c#0 running ready")
		if why := w.Why(api.KeyOf(p)); len(w.Containers()) != 1 || !strings.Contains(why, "network policies cannot be applied: no memory") {
			t.Errorf("got %d containers and %q, want db to wait for its policies", len(w.Containers()), why)
		}
		w.Crash("node/policies")
		w.Filter.Fail(nil)
		w.Advance(time.Minute)
		w.Want("db", "Running, c#0 running ready")
		if !isolated(w, w.Pod("db").Status.PodIP) || isolated(w, w.Pod("web").Status.PodIP) {
			t.Errorf("got %+v, want db isolated and web not", w.Filter.Rules())
		}
	})
}

func TestAPodIsIsolatedAsLongAsItIsThere(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Make(nodetest.Pod("db", guarded))
		w.Advance(time.Second)
		ip, policy := w.Pod("db").Status.PodIP, guard(w)
		for _, step := range []struct {
			after string
			do    func()
			want  bool
		}{
			{"the policy's creation", func() {}, true},
			{"another process removed the table", w.Filter.Flush, true},
			{"the actor failed", func() { w.Crash("node/policies") }, true},
			{"an agent restart", w.RestartAgent, true},
			{"the label was removed", func() { w.UpdatePod("db", func(p *corev1.Pod) { p.Labels = nil }) }, false},
			{"the label was restored", func() { w.UpdatePod("db", guarded) }, true},
			{"the pod's deletion", func() { w.DeletePod("db", defaultGrace) }, false},
		} {
			step.do()
			if w.Advance(5 * time.Second); isolated(w, ip) != step.want {
				t.Errorf("after %s: got %+v, want isolated: %t", step.after, w.Filter.Rules(), step.want)
			}
		}
		w.Must(command.Change{Op: command.Delete, Key: policy})
		if w.Advance(0); w.Filter.Rules() != nil {
			t.Error("the table outlasts the last policy")
		}
	})
}
