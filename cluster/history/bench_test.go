package history_test

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// The history is a server's on-disk record of changes to objects. Store.Take copies new changes into it from the hub,
// the server's in-memory replica of the cluster state.

// podLifecycles returns the changes of 200 pods from creation to deletion, grouped by step. The five steps are created,
// scheduled (on one of 50 nodes), running, ready and deleted. The pods are numbered starting at from. They have
// realistic fields, because the history stores compressed differences; the primes 7919 and 104729 only vary the IDs.
func podLifecycles(from int) (steps [][]journal.Change) {
	steps = make([][]journal.Change, 5)
	start := metav1.NewTime(time.Now().Truncate(time.Second))
	for i := from; i < from+200; i++ {
		p := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{
				Namespace: "shop", Name: fmt.Sprintf("web-6f7d9c5b4-%05d", i), GenerateName: "web-6f7d9c5b4-", UID: types.UID(fmt.Sprintf("8f14e45f-ceea-467f-a%03x-%012x", i%4096, i*7919)),
				CreationTimestamp: start, Labels: map[string]string{"app": "web", "pod-template-hash": "6f7d9c5b4", "app.kubernetes.io/part-of": "shop"},
				OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "web-6f7d9c5b4", UID: "c4ca4238-a0b9-4382-8dcc-509a6f75849b"}},
			},
			Spec: corev1.PodSpec{
				Containers: []corev1.Container{{
					Name: "web", Image: "registry.example.com/shop/web:1.2.3", Ports: []corev1.ContainerPort{{ContainerPort: 8080, Protocol: "TCP"}},
					Env: []corev1.EnvVar{{Name: "DB", Value: "postgres.shop.svc"}, {Name: "LEVEL", Value: "info"}}, TerminationMessagePath: "/dev/termination-log",
				}},
				RestartPolicy: "Always", DNSPolicy: "ClusterFirst", SchedulerName: "default-scheduler",
			},
			Status: corev1.PodStatus{Phase: "Pending", QOSClass: "BestEffort"},
		}
		step := func(n int) {
			value, err := api.Encode(p)
			if err != nil {
				panic(err)
			}
			steps[n] = append(steps[n], journal.Change{Key: api.KeyOf(p), Value: value, Index: api.Indexes(p), Author: &command.Author{Actor: "control/controllers", Node: "n1"}})
		}
		step(0)
		p.Spec.NodeName = fmt.Sprintf("node-%d", i%50)
		p.Status.Conditions = []corev1.PodCondition{{Type: "PodScheduled", Status: "True", LastTransitionTime: start}}
		step(1)
		p.Status.Phase, p.Status.PodIP, p.Status.StartTime = "Running", fmt.Sprintf("10.244.%d.%d", i%50, i/50%250), &start
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{
			Name: "web", Image: "registry.example.com/shop/web:1.2.3", ImageID: "sha256:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08",
			ContainerID: fmt.Sprintf("containerd://%064x", i*104729), State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: start}},
		}}
		step(2)
		p.Status.ContainerStatuses[0].Ready = true
		p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: "Ready", Status: "True", LastTransitionTime: start})
		step(3)
		steps[4] = append(steps[4], journal.Change{Key: api.KeyOf(p), Author: &command.Author{Actor: "node/pods", Node: "n1"}})
	}
	return steps
}

// BenchmarkTake measures the time and the disk space per change. Each iteration commits 1,000 changes, and times only
// the Take that stores them. The limits are generous, so that pruning does not distort the size.
func BenchmarkTake(b *testing.B) {
	hub := journal.NewHub(journal.NewState(api.Decode))
	store, err := history.Open(history.Options{
		Dir: b.TempDir(), Hub: func() *journal.Hub { return hub }, Log: slog.New(slog.DiscardHandler),
		Limits: history.Limits{Age: time.Hour, Bytes: 1 << 30},
	})
	if err != nil {
		b.Fatal(err)
	}
	changes := 0
	for b.Loop() {
		b.StopTimer()
		for _, step := range podLifecycles(changes) {
			s := hub.Snapshot()
			// Commit the step as one transaction of a new cluster's first leader, in Raft term 1.
			next, err := s.Apply(1, journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}, Base: s.Seq(), Time: time.Now().UnixNano(), Changes: step})
			if err != nil {
				b.Fatal(err)
			}
			hub.Publish(next)
			changes += len(step)
		}
		b.StartTimer()
		store.Take()
	}
	b.StopTimer()
	store.Close()
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(changes), "ns/change")
	b.ReportMetric(float64(store.Size())/float64(changes), "B/change")
}
