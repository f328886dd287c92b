package controltest_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/netproxy/hold"
)

// A Deployment with the sleep annotation scales to zero when its Service has been idle for that long. The Service is
// first Draining, until every node holds (queues) new connections and confirms that none is open. It is then
// Sleeping, until a node reports it as active. The tests play the nodes.
//
// In a test without nodes, no confirmation is needed. The phase "" means that the Service is not marked for scale to
// zero.

var (
	sleeperLabels     = map[string]string{"app": "web"}
	sleeperKey        = api.Key{Resource: "deployments.apps", Namespace: "default", Name: "web"}
	sleeperServiceKey = api.Key{Resource: "services", Namespace: "default", Name: "web"}
	sleeperPodSpec    = corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "web"}}}
)

// deploySleeper creates a Service and a Deployment with two ready pods, which no node runs.
func deploySleeper(w *controltest.World, after string) {
	w.Create(&corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
		Spec:       corev1.ServiceSpec{Selector: sleeperLabels, Ports: []corev1.ServicePort{{Port: 80}}},
	})
	d := &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
		Spec: appsv1.DeploymentSpec{
			Replicas: new(int32(2)), Selector: &metav1.LabelSelector{MatchLabels: sleeperLabels},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: sleeperLabels}, Spec: sleeperPodSpec},
		},
	}
	if after != "" {
		d.Annotations = map[string]string{sleep.AfterAnnotation: after}
	}
	w.Create(d)
	makeSleeperReady(w)
}

func sleeperPods(w *controltest.World) []*corev1.Pod {
	return controltest.List[*corev1.Pod](w, "pods", "default")
}

func makeSleeperReady(w *controltest.World) {
	for _, p := range sleeperPods(w) {
		p = p.DeepCopy()
		p.Status.Phase = corev1.PodRunning
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.Now()}}
		w.Must(command.Change{Op: command.Status, Key: api.KeyOf(p), Object: p})
	}
}

// addNodeWithVersion adds a cordoned Node with a kubeletVersion. "v1.36.3+troupe" is an old agent that declares no
// features, and a Node with an empty version blocks none.
func addNodeWithVersion(w *controltest.World, name, version string) {
	w.Put(&corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.NodeSpec{Unschedulable: true},
		Status: corev1.NodeStatus{
			NodeInfo: corev1.NodeSystemInfo{KubeletVersion: version}, Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
		},
	})
}

// reportActivity sets a node's report. The node confirms the Service's current version. active is whether the Service
// is in use there, and problem is why the node cannot hold connections.
func reportActivity(w *controltest.World, node string, active bool, problem string) {
	svc := w.Get(sleeperServiceKey).(*corev1.Service)
	r := sleep.Report{Drained: api.VersionOf(svc), Error: problem}
	if active {
		r.Active = []sleep.ID{sleep.IDOf(svc)}
	}
	controltest.Update(w, api.Key{Resource: "nodes", Name: node}, func(n *corev1.Node) {
		metav1.SetMetaDataAnnotation(&n.ObjectMeta, sleep.NodeAnnotation, r.String())
	})
}

// expectSleepPhase checks the Service's phase, the number of pods, and that "troupe why" contains reason.
func expectSleepPhase(w *controltest.World, when string, phase sleep.Phase, podCount int, reason string) {
	w.T.Helper()
	got, why := sleep.MarkerOf(w.Get(sleeperServiceKey).(*corev1.Service)).Phase, w.Why(sleeperKey)
	if got != phase || len(sleeperPods(w)) != podCount || !strings.Contains(why, reason) {
		w.T.Errorf("%s: phase %q with %d pods, why: %s\nwant phase %q with %d pods, and %q", when, got, len(sleeperPods(w)), why, phase, podCount, reason)
	}
}

func TestPodsStopOnlyAfterEveryNodeHasDrained(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNodeWithVersion(w, "n1", "")
		addNodeWithVersion(w, "n2", "")
		deploySleeper(w, "1m")
		reportActivity(w, "n2", true, "")
		w.Advance(2 * time.Minute)
		expectSleepPhase(w, "in use", sleep.Awake, 2, "Service web is in use")
		reportActivity(w, "n2", false, "")
		reportActivity(w, "n1", false, "")
		expectSleepPhase(w, "one node has drained", sleep.Draining, 2, "confirm that no connection is open: n2")
		reportActivity(w, "n2", false, "")
		expectSleepPhase(w, "both nodes have drained", sleep.Sleeping, 0, "is sleeping")
		if d := w.Get(sleeperKey).(*appsv1.Deployment); *d.Spec.Replicas != 2 || d.Status.AvailableReplicas != 2 || d.Generation != 1 {
			t.Errorf("the sleeping Deployment does not look rolled out: %v", d)
		}

		seq := w.Journal.Hub().Seq()
		w.Fail("control/controllers/sleep")
		if w.Advance(time.Minute); w.Journal.Hub().Seq() != seq {
			t.Errorf("a restart of the actor caused %d writes", w.Journal.Hub().Seq()-seq)
		}
		reportActivity(w, "n1", true, "")
		expectSleepPhase(w, "a connection is held", sleep.Awake, 2, "not ready")
		if got := strings.Join(w.Reasons("default", "web"), " "); !strings.Contains(got, "Sleeping×1 Waking×1") {
			t.Errorf("events: %s", got)
		}
	})
}

// A new template results in three pods: the two old replicas and one surge pod.
func TestChangesWakeASleepingDeployment(t *testing.T) {
	edit := func(change func(*appsv1.Deployment)) func(*controltest.World) {
		return func(w *controltest.World) {
			controltest.Update(w, sleeperKey, func(d *appsv1.Deployment) {
				change(d)
				d.Generation++
			})
		}
	}
	for _, c := range []struct {
		name   string
		change func(*controltest.World)
		phase  sleep.Phase
		pods   int
	}{
		{"more replicas", edit(func(d *appsv1.Deployment) { *d.Spec.Replicas = 3 }), sleep.Awake, 3},
		{"a new template", edit(func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = "web:2" }), sleep.Awake, 3},
		{"no replicas", edit(func(d *appsv1.Deployment) { *d.Spec.Replicas = 0 }), "", 0},
		{"no annotations", edit(func(d *appsv1.Deployment) { d.Annotations = nil }), sleep.Awake, 2},
		{"deletion", func(w *controltest.World) { w.Delete(sleeperKey) }, "", 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			controltest.Run(t, func(w *controltest.World) {
				deploySleeper(w, "1m")
				w.Advance(time.Minute)
				expectSleepPhase(w, "before", sleep.Sleeping, 0, "is sleeping")
				c.change(w)
				w.Advance(time.Second)
				expectSleepPhase(w, "after", c.phase, c.pods, "")
				for _, set := range controltest.List[*appsv1.ReplicaSet](w, "replicasets.apps", "default") {
					if sleep.Asleep(set) {
						t.Errorf("ReplicaSet %s is still marked", set.Name)
					}
				}
			})
		})
	}
}

func TestConnectionsAreHeldAfterTheAnnotationIsRemoved(t *testing.T) {
	for name, finish := range map[string]func(*controltest.World){
		"until an endpoint is ready": func(w *controltest.World) {
			p := sleeperPods(w)[0].DeepCopy()
			p.Status.PodIP, p.Status.PodIPs = "10.244.0.2", []corev1.PodIP{{IP: "10.244.0.2"}}
			w.Must(command.Change{Op: command.Status, Key: api.KeyOf(p), Object: p})
			makeSleeperReady(w)
			w.Advance(time.Second)
		},
		"until the timeout": func(w *controltest.World) { w.Advance(hold.Timeout / 2) },
	} {
		t.Run(name, func(t *testing.T) {
			controltest.Run(t, func(w *controltest.World) {
				deploySleeper(w, "1m")
				w.Advance(time.Minute)
				expectSleepPhase(w, "before", sleep.Sleeping, 0, "is sleeping")
				controltest.Update(w, sleeperKey, func(d *appsv1.Deployment) { delete(d.Annotations, sleep.AfterAnnotation) })
				w.Advance(hold.Timeout/2 + time.Second)
				expectSleepPhase(w, "while the pods start", sleep.Awake, 2, "not ready")
				finish(w)
				expectSleepPhase(w, "afterwards", "", 2, "")
			})
		})
	}
}

func TestObstaclesKeepADeploymentAwake(t *testing.T) {
	edit := func(change func(*corev1.Service)) func(*controltest.World) {
		return func(w *controltest.World) { controltest.Update(w, sleeperServiceKey, change) }
	}
	for reason, obstruct := range map[string]func(*controltest.World){
		"no Service with a cluster IP": edit(func(s *corev1.Service) { s.Spec.Selector = map[string]string{"app": "other"} }),
		"has the UDP port 80":          edit(func(s *corev1.Service) { s.Spec.Ports[0].Protocol = corev1.ProtocolUDP }),
		"has a Local traffic policy": func(w *controltest.World) {
			edit(func(s *corev1.Service) { s.Spec.InternalTrafficPolicy = new(corev1.ServiceInternalTrafficPolicyLocal) })(w)
			addNodeWithVersion(w, "n1", "")
			addNodeWithVersion(w, "n2", "")
		},
		"also selects pod stranger": func(w *controltest.World) {
			w.Create(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "stranger", Labels: sleeperLabels}, Spec: sleeperPodSpec})
		},
		"node n1 runs with --service-rules=false": func(w *controltest.World) {
			addNodeWithVersion(w, "n1", "")
			controltest.Update(w, api.Key{Resource: "nodes", Name: "n1"}, func(n *corev1.Node) {
				metav1.SetMetaDataAnnotation(&n.ObjectMeta, clusternet.Annotation, clusternet.Node{NoServiceRules: true}.String())
			})
		},
		"node n1 cannot hold connections: no module": func(w *controltest.World) {
			addNodeWithVersion(w, "n1", "")
			reportActivity(w, "n1", false, "no module")
		},
	} {
		t.Run(reason, func(t *testing.T) {
			controltest.Run(t, func(w *controltest.World) {
				deploySleeper(w, "1m")
				obstruct(w)
				w.Advance(3 * time.Minute)
				if why := w.Why(sleeperKey); sleep.Asleep(w.Get(sleeperKey)) || !strings.Contains(why, "cannot scale to zero") || !strings.Contains(why, reason) {
					t.Errorf("why: %s", why)
				}
				if got := strings.Join(w.Reasons("default", "web"), " "); !strings.Contains(got, "CannotSleep×1") {
					t.Errorf("events: %s", got)
				}
			})
		})
	}
}

func TestAnOlderNodeKeepsTheFeatureOff(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		addNodeWithVersion(w, "old", "v1.36.3+troupe")
		deploySleeper(w, "1m")
		w.Advance(2 * time.Minute)
		expectSleepPhase(w, "with the node", "", 2, "node old does not support scale to zero")
		w.Delete(api.Key{Resource: "nodes", Name: "old"})
		w.Advance(time.Second)
		expectSleepPhase(w, "without the node", sleep.Sleeping, 0, "is sleeping")
		if !features.IsEnabled(w.Journal.Hub(), features.ScaleToZero) {
			t.Error("the feature is not recorded")
		}
	})
}

func TestADeploymentWithoutTheAnnotationIsLeftAlone(t *testing.T) {
	controltest.Run(t, func(w *controltest.World) {
		deploySleeper(w, "")
		seq := w.Journal.Hub().Seq()
		w.Advance(10 * time.Minute)
		expectSleepPhase(w, "later", "", 2, "is complete")
		if w.Journal.Hub().Seq() != seq || features.IsEnabled(w.Journal.Hub(), features.ScaleToZero) {
			t.Errorf("%d writes; enabled features: %v", w.Journal.Hub().Seq()-seq, features.Enabled(w.Journal.Hub()))
		}
	})
}
