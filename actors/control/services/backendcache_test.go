package services

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
)

// testCluster stores objects in a hub, starting with the Service "web".
type testCluster struct {
	t   testing.TB
	hub *journal.Hub
}

func newTestCluster(t testing.TB) testCluster {
	c := testCluster{t, journal.NewHub(journal.NewState(api.Decode))}
	c.write(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default"}})
	c.write(serviceOf("web"))
	return c
}

func (c testCluster) publish(change journal.Change) {
	c.hub.Publish(must.Get(c.hub.Snapshot().Amended([]journal.Change{change}))(c.t))
}

func (c testCluster) write(o api.Object) {
	c.publish(journal.Change{Key: api.KeyOf(o), Value: must.Get(api.Encode(o))(c.t), Index: api.Indexes(o)})
}

func (c testCluster) remove(key api.Key) {
	if _, exists := c.hub.Get(key); exists {
		c.publish(journal.Change{Key: key})
	}
}

func (c testCluster) commit(changes []command.Change) {
	for _, change := range changes {
		if change.Op == command.Delete {
			c.remove(change.Key)
			continue
		}
		if change.Object.GetName() == "" {
			change.Object.SetName(fmt.Sprint("web-", c.hub.Seq()))
		}
		c.write(change.Object)
	}
}

func (c testCluster) newDecider() *state { return &state{hub: c.hub, key: api.KeyOf(serviceOf("web"))} }

// decide returns the changes of s without its Events.
func decide(s *state) []command.Change {
	return slices.DeleteFunc(s.Decide(time.Unix(1, 0)).Changes, func(c command.Change) bool { return c.Key.Resource == "events" })
}

func serviceOf(app string) *corev1.Service {
	return &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: app, UID: types.UID(app)},
		Spec: corev1.ServiceSpec{
			Selector: map[string]string{"app": app}, ClusterIP: "10.96.0.1",
			Ports: []corev1.ServicePort{{Port: 80, Protocol: corev1.ProtocolTCP, TargetPort: intstr.FromInt32(80)}},
		},
	}
}

func podOf(app string, i int, ready corev1.ConditionStatus) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprint("p", i), UID: types.UID(fmt.Sprint(i)), Labels: map[string]string{"app": app}},
		Spec:       corev1.PodSpec{NodeName: "n1"},
		Status: corev1.PodStatus{
			Phase: corev1.PodRunning, PodIP: fmt.Sprintf("10.1.%d.%d", i/250, i%250+1),
			Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: ready}},
		},
	}
}

func pick[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

func randomPod(r *rand.Rand) api.Object {
	i := r.IntN(15)
	p := podOf(pick(r, "web", "web", "other"), i, pick(r, corev1.ConditionTrue, corev1.ConditionFalse))
	p.DeletionTimestamp = pick(r, nil, nil, new(metav1.Unix(1, 0)))
	p.Spec.NodeName = pick(r, "", "n1", "n2")
	p.Spec.Hostname, p.Spec.Subdomain = pick(r, "", "host"), "web"
	port := corev1.ContainerPort{Name: pick(r, "http", "other"), ContainerPort: 80 + r.Int32N(2), Protocol: corev1.ProtocolTCP}
	p.Spec.Containers = []corev1.Container{{Ports: []corev1.ContainerPort{port}}}
	p.Status.Phase = pick(r, corev1.PodRunning, corev1.PodRunning, corev1.PodFailed)
	p.Status.PodIPs = pick(r, nil, []corev1.PodIP{{IP: p.Status.PodIP}, {IP: fmt.Sprint("fd00::", i+1)}})
	return p
}

func randomNode(r *rand.Rand) api.Object {
	ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: pick(r, corev1.ConditionTrue, corev1.ConditionUnknown)}
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: pick(r, "n1", "n2"), Labels: map[string]string{corev1.LabelTopologyZone: pick(r, "", "a", "b")}},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{ready}},
	}
}

func randomService(r *rand.Rand) api.Object {
	svc := serviceOf("web")
	svc.Labels = pick(r, nil, map[string]string{"tier": "front"})
	svc.Spec.Selector["app"] = pick(r, "web", "web", "other")
	svc.Spec.ClusterIP = pick(r, "10.96.0.1", corev1.ClusterIPNone)
	svc.Spec.IPFamilies = pick(r, nil, []corev1.IPFamily{corev1.IPv4Protocol, corev1.IPv6Protocol})
	svc.Spec.Ports[0].TargetPort = pick(r, intstr.FromInt32(80), intstr.FromString("http"))
	svc.Spec.PublishNotReadyAddresses = pick(r, false, false, true)
	svc.Spec.TrafficDistribution = pick(r, nil, new(corev1.ServiceTrafficDistributionPreferSameNode))
	return svc
}

func TestIncrementalDecisionsEqualFullOnes(t *testing.T) {
	same := func(a, b command.Change) bool {
		return a.Op == b.Op && a.Key == b.Key && (a.Op == command.Delete || api.Same(a.Object, b.Object))
	}
	for seed := range uint64(5) {
		r := rand.New(rand.NewPCG(seed, 1))
		c := newTestCluster(t)
		incremental := c.newDecider()
		for step := range 150 {
			for range 1 + r.IntN(3) {
				if r.IntN(6) == 0 {
					c.remove(api.KeyOf(pick(r, randomPod, randomNode)(r)))
				} else {
					c.write(pick(r, randomPod, randomPod, randomPod, randomPod, randomNode, randomService)(r))
				}
			}
			got, want := decide(incremental), decide(c.newDecider())
			if !slices.EqualFunc(got, want, same) {
				t.Fatalf("seed %d, step %d: %v, want %v", seed, step, got, want)
			}
			if r.IntN(5) > 0 { // otherwise the commit has failed
				c.commit(got)
			}
		}
	}
}
