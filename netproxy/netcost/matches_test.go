package netcost

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// A match is a pod that a Service port or a distinct NetworkPolicy peer selects. Every node holds an entry for each,
// so a namespace can have maxMatches (250,000). In the helpers, i is the value of the label "app". Check(old, new,
// namespaceLabels) is the admission check, and Replace(old, new) records a change; nil means no object. From
// cost_test.go: appSelector(i) selects app i, and service(ports, sourceRanges) has no selector.

func barePod(i int) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Labels: appSelector(i).MatchLabels}}
}

func controlledPod(i int) *corev1.Pod {
	p := barePod(i)
	p.OwnerReferences = []metav1.OwnerReference{{Controller: new(true)}}
	return p
}

func serviceOf(i, portCount int) *corev1.Service {
	s := service(portCount, 0)
	s.Spec.Selector = appSelector(i).MatchLabels
	return s
}

func deployment(i int, replicas int32) *appsv1.Deployment {
	return &appsv1.Deployment{Spec: appsv1.DeploymentSpec{Replicas: &replicas, Template: corev1.PodTemplateSpec{ObjectMeta: barePod(i).ObjectMeta}}}
}

func addPods(m *Matches, p *corev1.Pod, n int) {
	for range n {
		m.Replace(nil, p)
	}
}

// fill adds copies of p until one is rejected, and returns their number.
func fill(m *Matches, p *corev1.Pod) (n int) {
	for ; n < 10_000 && m.Check(nil, p, nil) == nil; n++ {
		m.Replace(nil, p)
	}
	return n
}

// The apps 1, 2 and 3 have 1, 10 and 100 pods, and the namespace has the labels of app 7. So 111 means all pods. A
// Service without ports counts as having one. A named port matches every pod.
func TestWhatCountsAsAMatch(t *testing.T) {
	expression := func(op metav1.LabelSelectorOperator, values ...string) *networkingv1.NetworkPolicy {
		return ingressPolicy(peers{{PodSelector: &metav1.LabelSelector{MatchExpressions: []metav1.LabelSelectorRequirement{{Key: "app", Operator: op, Values: values}}}}}, nil)
	}
	ended := barePod(1)
	ended.Status.Phase = corev1.PodFailed
	type objects = []runtime.Object
	for name, c := range map[string]struct {
		objects objects
		want    int64
	}{
		"each port of each Service": {objects{serviceOf(1, 3), serviceOf(1, 2), serviceOf(2, 1)}, 5 + 10},
		"a Service without ports":   {objects{serviceOf(2, 0)}, 10},
		"a Service without pods":    {objects{service(3, 0), serviceOf(4, 3)}, 0},
		"ended and planned pods":    {objects{serviceOf(1, 1), ended, deployment(1, 50)}, 1},
		"equal peers":               {objects{ingressPolicy(peers{{PodSelector: appSelector(2)}}, nil), ingressPolicy(peers{{PodSelector: appSelector(2)}}, make(ports, 3))}, 10},
		"the own namespace":         {objects{ingressPolicy(peers{{NamespaceSelector: appSelector(7)}}, nil)}, 111},
		"another namespace":         {objects{ingressPolicy(peers{{NamespaceSelector: appSelector(8)}}, nil)}, 0},
		"a named port":              {objects{ingressPolicy(nil, ports{{Port: new(intstr.FromString("http"))}})}, 111},
		"In":                        {objects{expression(metav1.LabelSelectorOpIn, "1", "3")}, 101},
		"NotIn":                     {objects{expression(metav1.LabelSelectorOpNotIn, "4")}, 111},
	} {
		t.Run(name, func(t *testing.T) {
			var m Matches
			all := c.objects
			for i, pods := range []int{1, 10, 100} {
				for range pods {
					all = append(all, barePod(i+1))
				}
			}
			for _, o := range all {
				if err := m.Check(nil, o, nil); err != nil {
					t.Fatal(err)
				}
				m.Replace(nil, o)
			}
			if got := m.count(labels.Set(appSelector(7).MatchLabels)); got != c.want {
				t.Errorf("got %d matches, want %d", got, c.want)
			}
			for _, o := range all {
				m.Replace(o, nil)
			}
			if m.pods != 0 || len(m.counters)+len(m.selectors) > 0 {
				t.Errorf("after deleting everything: %+v; want no pods, counters or selectors", m)
			}
		})
	}
}

// A namespace with 1,000 apps, each with 10 pods, a policy and a Service, must use at most a quarter of the limit.
func TestTenTimesALargeNamespacesPodsFit(t *testing.T) {
	var m Matches
	for i := range 1000 {
		m.Replace(nil, ingressPolicy(peers{{PodSelector: appSelector(i + 1)}, {NamespaceSelector: appSelector(i % 200)}}, ports{{Port: new(intstr.FromString("http"))}}))
		m.Replace(nil, serviceOf(i, 3))
		addPods(&m, barePod(i), 10)
	}
	if count := m.count(labels.Set(appSelector(0).MatchLabels)); count > maxMatches/4 {
		t.Errorf("%d matches leave little of the limit", count)
	}
}

// 250 pods behind 1,000 ports reach the limit. Pods with a controller have a reserve of the same size, so that
// rollouts and failovers still work.
func TestAFullNamespaceOnlyReplacesPods(t *testing.T) {
	var m Matches
	m.Replace(nil, serviceOf(1, 1000))
	if err := m.Check(nil, deployment(1, 251), nil); err == nil {
		t.Error("a Deployment above the limit was accepted")
	}
	if n := fill(&m, barePod(1)); n != 250 {
		t.Fatalf("%d pods fit, want 250", n)
	}
	addPods(&m, controlledPod(2), 5) // the pods that some cases relabel
	for name, c := range map[string]struct {
		old, updated runtime.Object
		accepted     bool
	}{
		"a further port":       {serviceOf(1, 1000), serviceOf(1, 1001), false},
		"a policy":             {nil, ingressPolicy(peers{{PodSelector: appSelector(1)}}, nil), false},
		"a relabelled pod":     {barePod(2), barePod(1), false},
		"scaling up":           {deployment(1, 250), deployment(1, 251), false},
		"a relabelled rollout": {deployment(2, 5), deployment(1, 5), false},
		"a rollout":            {deployment(1, 250), deployment(1, 250), true},
		"a surge pod":          {nil, controlledPod(1), true},
		"a failover":           {controlledPod(2), controlledPod(1), true},
	} {
		if err := m.Check(c.old, c.updated, nil); (err == nil) != c.accepted {
			t.Errorf("%s: got the error %v, want accepted=%t", name, err, c.accepted)
		}
	}
	if n := fill(&m, controlledPod(1)); n != 250 {
		t.Errorf("%d further pods with a controller fit, want 250", n)
	}
	// A new leader calls Inherit, which raises the limit only for a namespace that is already above it.
	m.Inherit(nil)
	if n := fill(&m, controlledPod(1)); n != 0 {
		t.Errorf("a new leader accepts %d further pods", n)
	}
	if err := m.Check(nil, barePod(2), nil); err != nil {
		t.Errorf("a pod that nothing selects: %v", err)
	}
}

func TestOnlyLabelsAndPhasesOfPodsChangeMatches(t *testing.T) {
	running, failed := barePod(1), barePod(1)
	running.Status.Phase, failed.Status.Phase = corev1.PodRunning, corev1.PodFailed
	for i, c := range []struct {
		old, updated runtime.Object
		want         bool
	}{
		{nil, barePod(1), true},
		{barePod(1), running, false},
		{running, barePod(2), true},
		{running, failed, true},
		{running, nil, true},
		{failed, nil, false},
		{deployment(1, 2), deployment(1, 2), false},
		{deployment(1, 2), deployment(1, 3), true},
		{serviceOf(1, 1), nil, true},
		{nil, &corev1.ConfigMap{}, false},
	} {
		if got := ChangesMatches(c.old, c.updated); got != c.want {
			t.Errorf("case %d: ChangesMatches = %t, want %t", i, got, c.want)
		}
	}
}

// Check caches an estimate and its rejections to avoid recounting. After random changes, it must decide as it would
// without them.
func TestShortcutsAgreeWithTheCount(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	var m Matches
	var stored []runtime.Object
	rejections := 0
	for step := range 20_000 {
		namespace := labels.Set(appSelector(step / 1000 % 2).MatchLabels)
		pod := []func(int) *corev1.Pod{barePod, controlledPod}[r.IntN(2)](r.IntN(4))
		pod.Labels["tier"] = []string{"web", "db"}[r.IntN(2)]
		var o runtime.Object = pod
		switch n := r.IntN(100); {
		case n < 30 && len(stored) > 0:
			i := r.IntN(len(stored))
			m.Replace(stored[i], nil)
			stored = slices.Delete(stored, i, i+1)
			continue
		case n < 33:
			o = serviceOf(r.IntN(4), 1000)
		case n < 34:
			o = ingressPolicy(peers{{NamespaceSelector: appSelector(r.IntN(2))}}, nil)
		case n < 36:
			_ = m.Check(deployment(0, 50), deployment(1, 1), namespace) // must leave no trace
		}
		exact := m // shares the counters, but not the shortcuts
		exact.estimate, exact.rejected = nil, nil
		if len(stored) > 0 && o == runtime.Object(pod) {
			if got, want := m.Check(nil, o, namespace), exact.Check(nil, o, namespace); (got == nil) != (want == nil) {
				t.Fatalf("step %d: got %v, want %v", step, got, want)
			}
		}
		if m.Check(nil, o, namespace) != nil {
			rejections++
			continue
		}
		m.Replace(nil, o)
		stored = append(stored, o)
	}
	if rejections == 0 {
		t.Error("the limit was never reached")
	}
}

func BenchmarkCheckAPod(b *testing.B) {
	for _, services := range []int{100, 20_000} {
		b.Run(fmt.Sprint(services, " Services"), func(b *testing.B) {
			var m Matches
			for i := range services {
				m.Replace(nil, serviceOf(i, 1))
				addPods(&m, barePod(i), 5)
			}
			pod := controlledPod(0)
			for b.Loop() {
				if err := m.Check(nil, pod, nil); err != nil {
					b.Fatal(err)
				}
				m.Replace(nil, pod)
				m.Replace(pod, nil)
			}
		})
	}
}
