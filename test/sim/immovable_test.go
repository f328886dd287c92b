package sim

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container"
)

// newFiveNodes (cluster_test.go) simulates three servers and two workers. d.act injects a random fault, such as a
// partition or an agent crash, that heals by itself; with d.slow it can last up to 50 seconds. The image app:1 runs
// until it is stopped, and desired is the state that f.converge and f.settle wait for.

// TestOutagesSpareImmovablePods checks that an outage that heals never restarts a pod that could not have moved to
// another node: evicting it would gain nothing. None of the pods is at-most-once, so no lease stops them. A run of
// many seeds uses every fourth.
func TestOutagesSpareImmovablePods(t *testing.T) {
	Run(t, func(w *World) {
		if *oneSeed == 0 && w.Seed()%4 != 0 {
			return
		}
		f := newFiveNodes(w)
		f.start()
		f.converge(f.unsettled)
		f.createImmovablePods()
		f.converge(f.unsettled)
		before := f.runningContainers()
		d := newClusterInjector(f)
		d.down++ // no node loses power
		for range 3 + w.Rand().IntN(4) {
			d.slow = w.Rand().IntN(2) == 0
			d.act()
			w.Run(w.between(time.Second, 15*time.Second))
		}
		d.quiesce()
		f.settle()
		if after := f.runningContainers(); !maps.Equal(before, after) {
			w.Failf("containers before the outages: %v, and after them: %v", before, after)
		}
	})
}

// createImmovablePods creates pods that are pinned by nodeName, by a node selector, and by a host port that is taken
// on every node, and a pod without a controller.
func (f *fiveNodes) createImmovablePods() {
	spec := func() corev1.PodSpec {
		return corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "app:1"}}}
	}
	named, selecting, hostPort := spec(), spec(), spec()
	named.NodeName = pick(f.w, f.members).name
	selecting.NodeSelector = map[string]string{corev1.LabelHostname: pick(f.w, f.members).name}
	hostPort.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 8080}}
	for i, c := range []struct {
		spec     corev1.PodSpec
		replicas int32
	}{{named, 1}, {selecting, 1}, {hostPort, int32(len(f.members))}} {
		labels := map[string]string{"app": fmt.Sprint("rc", i)}
		f.user.create(&corev1.ReplicationController{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: labels["app"]},
			Spec: corev1.ReplicationControllerSpec{
				Replicas: &c.replicas, Selector: labels,
				Template: &corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: c.spec},
			},
		}, desired{image: "app:1", replicas: c.replicas})
	}
	f.user.create(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "bare"}, Spec: spec()},
		desired{image: "app:1", policy: corev1.RestartPolicyAlways})
}

// runningContainers maps the IDs of the running containers to their pods' names.
func (f *fiveNodes) runningContainers() map[string]string {
	running := map[string]string{}
	for _, c := range f.audit.containers() {
		if c.State == container.Running {
			running[c.ID] = c.Pod.Name
		}
	}
	return running
}

// deleteStrandedPods force deletes the bare pods and those of Recreate Deployments on nodes that
// never return, as an administrator must. All other pods have to leave such a node without help.
func (f *fiveNodes) deleteStrandedPods() {
	for _, m := range slices.DeleteFunc(slices.Clone(f.members), func(m *member) bool { return !m.lost }) {
		for _, record := range f.hub().Index(api.OnNode(m.name), "pods") {
			p := f.audit.object(record).(*corev1.Pod)
			owner, _ := f.hub().Get(api.Key{Resource: deployments, Namespace: p.Namespace, Name: p.Labels["app"]})
			d, _ := reconcile.Object(owner).(*appsv1.Deployment)
			recreated := d != nil && d.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType
			if (metav1.GetControllerOf(p) == nil || recreated) && !api.AtMostOnce(p) && !terminal(p) {
				f.audit.forced[p.UID] = true
				f.user.remove(record.Key, new(int64), func(api.Object) {}, func() {})
			}
		}
	}
}
