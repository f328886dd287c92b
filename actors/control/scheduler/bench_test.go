package scheduler

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const nodeCount, pods = 5_000, 10_000

// scenarios are the benchmark's kinds of constraints. like selects the pod's own application. aim is a target rate,
// against which the result is reported but not checked.
var scenarios = []struct {
	name         string
	aim          float64 // binds a second
	applications int     // each with a replica set; 0: 100 without
	constrain    func(s *corev1.PodSpec, like *metav1.LabelSelector)
}{
	{"plain", 14_900, 0, unconstrained},
	{"replicas", 1_500, 100, unconstrained},
	{"replicas of 5,000", 1_500, 5_000, unconstrained},
	{"anti-affinity", 1_500, 0, antiAffinity},
	{"anti-affinity of 5,000", 1_500, 5_000, antiAffinity},
	{"spread", 1_500, 0, func(s *corev1.PodSpec, like *metav1.LabelSelector) {
		s.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{
			{TopologyKey: zone, MaxSkew: 1, WhenUnsatisfiable: corev1.DoNotSchedule, LabelSelector: like},
			{TopologyKey: corev1.LabelHostname, MaxSkew: 1, WhenUnsatisfiable: corev1.ScheduleAnyway, LabelSelector: like},
		}
	}},
}

func unconstrained(*corev1.PodSpec, *metav1.LabelSelector) {}

func antiAffinity(s *corev1.PodSpec, like *metav1.LabelSelector) {
	s.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{
		RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{TopologyKey: corev1.LabelHostname, LabelSelector: like}},
	}}
}

// BenchmarkDecide binds 10,000 pods on 5,000 nodes in 3 zones. For comparison, it reports the rate at which
// kube-scheduler's plugins count the resulting cluster, which is only their first step.
func BenchmarkDecide(b *testing.B) {
	for _, scenario := range scenarios {
		b.Run(scenario.name, func(b *testing.B) {
			s := &state{hub: pendingCluster(b, scenario.applications, scenario.constrain)}
			for b.Loop() {
				s.Reset()
				for len(s.activeQueue) > 0 {
					s.Decide(time.Unix(1000, 0))
				}
				if len(s.assigned) != pods {
					b.Fatalf("%d bound", len(s.assigned))
				}
			}
			rate := pods * float64(b.N) / b.Elapsed().Seconds()
			b.ReportMetric(rate, "binds/s")
			b.ReportMetric(rate/scenario.aim, fmt.Sprintf("×aim-of-%.0f", scenario.aim))
			if !strings.HasPrefix(scenario.name, "plain") && scenario.applications == 0 {
				b.ReportMetric(preFilterRate(b, s), "plugins-pods/s")
			}
		})
	}
}

// preFilterRate returns for how many pods a second kube-scheduler can run PreFilter on the cluster in s.
func preFilterRate(b *testing.B, s *state) float64 {
	const rounds = 100
	all := map[api.Key]api.Object{}
	var last *corev1.Pod
	for name, m := range s.nodes {
		all[api.KeyOf(m.node)] = m.node
		for key := range m.pods {
			record, _ := s.hub.Get(key)
			last = reconcile.Object(record).(*corev1.Pod).DeepCopy()
			last.Spec.NodeName, all[key] = name, last
		}
	}
	k, begun := newKubernetes(b, all), time.Now()
	for range rounds {
		k.prepare(last)
	}
	return rounds / time.Since(begun).Seconds()
}

// pendingCluster returns a cluster state with all nodes, and all pods unscheduled.
func pendingCluster(b *testing.B, applications int, constrain func(*corev1.PodSpec, *metav1.LabelSelector)) *journal.Hub {
	hub := journal.NewHub(journal.NewState(api.Decode))
	var changes []journal.Change
	add := func(o api.Object) { changes = append(changes, changeTo(b, o)) }
	for i := range nodeCount {
		add(&corev1.Node{
			TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}, ObjectMeta: metav1.ObjectMeta{
				Name: fmt.Sprintf("n%d", i), Labels: map[string]string{corev1.LabelHostname: fmt.Sprint("n", i), zone: fmt.Sprint(i % 3)},
			},
			Status: corev1.NodeStatus{Allocatable: corev1.ResourceList{
				corev1.ResourceCPU: resource.MustParse("4"), corev1.ResourceMemory: resource.MustParse("16Gi"), corev1.ResourcePods: resource.MustParse("110"),
			}},
		})
	}
	for i := range pods {
		p := &corev1.Pod{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprintf("p%d", i), UID: types.UID(fmt.Sprint(i))},
			Spec: corev1.PodSpec{SchedulerName: schedulerName, Containers: []corev1.Container{{
				Name: "c", Image: "i", Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("100m")}},
			}}},
		}
		p.Labels = map[string]string{"app": fmt.Sprint("a", i*cmp.Or(applications, 100)/pods)}
		like := &metav1.LabelSelector{MatchLabels: p.Labels}
		if constrain(&p.Spec, like); applications > 0 {
			owner := &appsv1.ReplicaSet{ObjectMeta: metav1.ObjectMeta{Namespace: p.Namespace, Name: p.Labels["app"]}, Spec: appsv1.ReplicaSetSpec{Selector: like}}
			p.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(owner, appsv1.SchemeGroupVersion.WithKind("ReplicaSet"))}
			if i%(pods/applications) == 0 {
				add(owner)
			}
		}
		add(p)
	}
	publish(b, hub, changes...)
	return hub
}
