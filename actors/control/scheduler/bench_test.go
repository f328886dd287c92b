package scheduler

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const machines, pods = 5_000, 10_000

// sorts are what the pods of a benchmark ask for; like selects a pod's own application.
var sorts = []struct {
	name string
	ask  func(s *corev1.PodSpec, like *metav1.LabelSelector)
}{
	{"plain", func(*corev1.PodSpec, *metav1.LabelSelector) {}},
	{"anti-affinity", func(s *corev1.PodSpec, like *metav1.LabelSelector) {
		s.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{
			RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{TopologyKey: corev1.LabelHostname, LabelSelector: like}},
		}}
	}},
	{"spread", func(s *corev1.PodSpec, like *metav1.LabelSelector) {
		s.TopologySpreadConstraints = []corev1.TopologySpreadConstraint{
			{TopologyKey: "zone", MaxSkew: 1, WhenUnsatisfiable: corev1.DoNotSchedule, LabelSelector: like},
			{TopologyKey: corev1.LabelHostname, MaxSkew: 1, WhenUnsatisfiable: corev1.ScheduleAnyway, LabelSelector: like},
		}
	}},
}

// BenchmarkDecide binds 10,000 pods of 100 applications on 5,000 machines in 3 zones.
// Beside it stands for how many pods a second Kubernetes' plugins can count the
// cluster that comes of it, which is only their first step.
func BenchmarkDecide(b *testing.B) {
	for _, sort := range sorts {
		b.Run(sort.name, func(b *testing.B) {
			s := &state{hub: pending(b, sort.ask)}
			for b.Loop() {
				s.Reset()
				for len(s.pending) > 0 {
					s.Decide(time.Unix(1000, 0))
				}
				if len(s.where) != pods {
					b.Fatalf("%d bound", len(s.where))
				}
			}
			b.ReportMetric(pods*float64(b.N)/b.Elapsed().Seconds(), "binds/s")
			if sort.name != "plain" {
				b.ReportMetric(counted(b, s), "plugins-pods/s")
			}
		})
	}
}

func counted(b *testing.B, s *state) float64 {
	const rounds = 100
	all := map[api.Key]api.Object{}
	var last *corev1.Pod
	for name, m := range s.machines {
		all[api.KeyOf(m.node)] = m.node
		for key, t := range m.tenants {
			last = t.pod.DeepCopy()
			last.Spec.NodeName, all[key] = name, last
		}
	}
	k, begun := newKubernetes(b, all), time.Now()
	for range rounds {
		k.prepare(last)
	}
	return rounds / time.Since(begun).Seconds()
}

func pending(b *testing.B, ask func(*corev1.PodSpec, *metav1.LabelSelector)) *journal.Hub {
	hub := journal.NewHub(journal.NewState(api.Decode))
	var changes []journal.Change
	add := func(o api.Object) {
		value, err := api.Encode(o)
		if err != nil {
			b.Fatal(err)
		}
		changes = append(changes, journal.Change{Key: api.KeyOf(o), Value: value, Index: api.Indexes(o)})
	}
	for i := range machines {
		add(&corev1.Node{
			TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}, ObjectMeta: metav1.ObjectMeta{
				Name: fmt.Sprintf("n%d", i), Labels: map[string]string{corev1.LabelHostname: fmt.Sprint("n", i), "zone": fmt.Sprint(i % 3)},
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
			Spec: corev1.PodSpec{SchedulerName: name, Containers: []corev1.Container{{
				Name: "c", Image: "i", Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("100m")}},
			}}},
		}
		p.Labels = map[string]string{"app": fmt.Sprint(i / 100)}
		ask(&p.Spec, &metav1.LabelSelector{MatchLabels: p.Labels})
		add(p)
	}
	was := hub.Snapshot()
	next, err := was.Apply(1, journal.Entry{Epoch: journal.Epoch{Incarnation: was.Incarnation(), Term: 1}, Base: was.Seq(), Changes: changes})
	if err != nil {
		b.Fatal(err)
	}
	hub.Publish(next)
	return hub
}
