package controltest_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/cluster/liveness"
)

// Troupe evicts a ReplicaSet's pods from a failed node within seconds. These tests cover the exceptions: pods whose
// replacement could not run, and pods that keep "Kubernetes' protection", its 300 s toleration. w.Silence stops a
// node's heartbeats, and w.Why is the output of "troupe why". Most helpers are in pods_evict_test.go.
//
// Each node has 8 CPUs. replicaSet takes a name and a replica count. podNodes lists the nodes of its pods, including
// terminating ones, and notEvicted names all pods that are not terminating. runBackend(w, service, name, ip) adds a
// ready pod on n1. An atMostOnce pod is replaced when its node's 15 s lease has expired.

// failuresOfN1 are the ways in which the node n1 can fail.
var failuresOfN1 = map[string]func(*controltest.World){
	"unreachable": func(w *controltest.World) { w.Silence("n1") },
	"not ready":   func(w *controltest.World) { reportReady(w, "n1", corev1.ConditionFalse) },
}

func requestCPU(cores string) func(*corev1.PodTemplateSpec) {
	return func(p *corev1.PodTemplateSpec) {
		p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cores)}
	}
}

func ownByOperator(p *corev1.Pod) {
	p.OwnerReferences = []metav1.OwnerReference{{APIVersion: "other.example/v1", Kind: "Database", Name: "db", UID: "db", Controller: new(true)}}
}

func markOutOfService(w *controltest.World, node string) {
	controltest.Update(w, api.Key{Resource: "nodes", Name: node}, func(n *corev1.Node) {
		n.Spec.Taints = append(n.Spec.Taints, corev1.Taint{Key: corev1.TaintNodeOutOfService, Effect: corev1.TaintEffectNoExecute})
	})
	w.Advance(time.Second)
}

func addLabelledNodes(w *controltest.World, names ...string) {
	for _, name := range names {
		addReadyNodes(w, name)
		controltest.Update(w, api.Key{Resource: "nodes", Name: name}, func(n *corev1.Node) { n.Labels = map[string]string{corev1.LabelHostname: name} })
	}
}

func TestAReplicaStaysUntilItsReplacementCanRun(t *testing.T) {
	for name, c := range map[string]struct {
		edit     func(*corev1.PodTemplateSpec)
		obstacle string
		movable  bool // to a new node
	}{
		"node name":     {func(p *corev1.PodTemplateSpec) { p.Spec.NodeName = "n1" }, "sets nodeName", false},
		"node selector": {func(p *corev1.PodTemplateSpec) { p.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "n1"} }, "affinity/selector", false},
		"capacity":      {requestCPU("5"), "Insufficient cpu", true},
		"host port": {func(p *corev1.PodTemplateSpec) {
			p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 80}}
		}, "free ports", true},
		"anti-affinity": {func(p *corev1.PodTemplateSpec) {
			p.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{
				{TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: p.Labels}},
			}}}
		}, "anti-affinity", true},
	} {
		for failure, fail := range failuresOfN1 {
			t.Run(name+"/"+failure, func(t *testing.T) {
				runInBothActorModes(t, func(w *controltest.World) {
					addLabelledNodes(w, "n1", "n2")
					w.Create(replicaSet("web", 2, c.edit))
					w.Advance(time.Second)
					before, key := notEvicted(w), w.Journal.Hub().Index(api.OnNode("n1"), "pods")[0].Key
					fail(w)
					if w.Advance(6 * time.Minute); notEvicted(w) != before {
						t.Fatalf("pods %q, want %q", notEvicted(w), before)
					}
					if why := w.Why(key); !strings.Contains(why, c.obstacle) {
						t.Errorf("no %q in: %s", c.obstacle, why)
					}
					// The controller checks the obstacle again every 5 s.
					addLabelledNodes(w, "n3")
					if w.Advance(6 * time.Second); strings.Contains(podNodes(w, "web"), "n3") != c.movable {
						t.Errorf("with a new node, the pods are on %q", podNodes(w, "web"))
					}
				})
			})
		}
	}
}

// web fills n1, and other takes half of n2. The remaining 4 CPUs fit two replicas.
func TestOnlyAsManyReplicasAreEvictedAsFitElsewhere(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1")
		w.Create(replicaSet("web", 4, requestCPU("2")))
		addReadyNodes(w, "n2")
		w.Create(replicaSet("other", 1, requestCPU("4")))
		w.Advance(time.Second)
		w.Silence("n1")
		if w.Advance(time.Minute); podNodes(w, "web") != "n1 n1 n2 n2" {
			t.Errorf("the pods are on %q", podNodes(w, "web"))
		}
	})
}

func TestTheOnlyNodeKeepsItsPods(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1")
		w.Create(replicaSet("web", 1, nil))
		w.Create(replicaSet("once", 1, atMostOnce))
		w.Create(replicaSet("impatient", 1, tolerate(corev1.TaintNodeNotReady, 10)))
		jobPod(w, "job", nil)
		before := notEvicted(w)
		reportReady(w, "n1", corev1.ConditionFalse)
		if w.Advance(6 * time.Minute); notEvicted(w) != before {
			t.Errorf("pods %q, want %q", notEvicted(w), before)
		}
	})
}

func TestAnOperatorsPodHasKubernetesProtection(t *testing.T) {
	for failure, fail := range failuresOfN1 {
		runInBothActorModes(t, func(w *controltest.World) {
			addReadyNodes(w, "n1", "n2")
			runBackend(w, "db", "db-1", "10.1.0.1", ownByOperator)
			w.Advance(time.Second)
			fail(w)
			if w.Advance(295 * time.Second); notEvicted(w) != "db-1" {
				t.Fatalf("%s: evicted within 300 s", failure)
			}
			if w.Advance(time.Minute); notEvicted(w) != "" || w.Get(podKey("db-1")) == nil {
				t.Fatalf("%s: the pod is not Terminating", failure)
			}
			if markOutOfService(w, "n1"); w.Get(podKey("db-1")) != nil {
				t.Errorf("%s: the pod stays on a node that is out of service", failure)
			}
		})
	}
}

// The pod stops getting traffic within seconds. Its Ready condition, on which an operator may act, changes only after
// the 50 s that Kubernetes takes to detect a failed node.
func TestAnOperatorsPodLeavesItsServiceBeforeItIsMarkedNotReady(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1", "n2")
		w.Create(service("db"))
		runBackend(w, "db", "db-1", "10.1.0.1", ownByOperator)
		ready := func() bool { return condition(w, bound("db-1", "n1"), corev1.PodReady).Status == corev1.ConditionTrue }
		w.Advance(time.Second)
		w.Silence("n1")
		w.Advance(6 * time.Second)
		// The Endpoints, with an unready address in parentheses, and the EndpointSlice with its true conditions.
		expectEndpoints(w, "db", "(10.1.0.1 :80/TCP)", "10.1.0.1 :80/TCP")
		w.Speak("n1")
		w.Advance(2 * time.Second)
		reportReady(w, "n1", corev1.ConditionTrue)
		expectEndpoints(w, "db", "10.1.0.1 :80/TCP", "10.1.0.1 :80/TCP ready serving")
		w.Advance(10 * time.Second)
		w.Silence("n1")
		if w.Advance(48 * time.Second); !ready() {
			t.Error("marked not ready sooner than in Kubernetes")
		}
		if w.Advance(4 * time.Second); ready() {
			t.Error("not marked after 52 s")
		}
	})
}

func TestABarePodKeepsItsNameOnAnUnreachableNode(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1", "n2")
		p := w.Create(bound("bare", "n1")).(*corev1.Pod)
		reportRunning(w, p)
		w.Advance(time.Second)
		w.Silence("n1")
		if w.Advance(6 * time.Minute); !stillRunning(w, p) {
			t.Fatal("the pod was evicted")
		}
		w.Delete(podKey("bare"))
		if w.Advance(time.Minute); !strings.Contains(w.Why(podKey("bare")), "is Terminating on node n1") {
			t.Errorf("after its deletion: %s", w.Why(podKey("bare")))
		}
	})
}

func TestAPodWithAFinalizerFailsOnANodeThatIsOutOfService(t *testing.T) {
	runInBothActorModes(t, func(w *controltest.World) {
		addReadyNodes(w, "n1", "n2")
		runBackend(w, "db", "db-1", "10.1.0.1", ownByOperator, func(p *corev1.Pod) { p.Finalizers = []string{"other.example/tracking"} })
		w.Silence("n1")
		w.Advance(10 * time.Second)
		markOutOfService(w, "n1")
		if p := w.Get(podKey("db-1")).(*corev1.Pod); p.Status.Phase != corev1.PodFailed || condition(w, p, corev1.DisruptionTarget).Reason != "DeletionByPodGC" {
			t.Errorf("status %+v", p.Status)
		}
		controltest.Update(w, podKey("db-1"), func(p *corev1.Pod) { p.Finalizers = nil })
		if w.Advance(time.Second); w.Get(podKey("db-1")) != nil {
			t.Error("the pod remains without its finalizer")
		}
	})
}

func TestRecreatePodsHaveKubernetesProtection(t *testing.T) {
	tolerateBriefly := func(p *corev1.PodTemplateSpec) {
		p.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute, TolerationSeconds: new(int64(5))}}
	}
	for _, c := range []struct {
		failure     string
		optIn       func(*corev1.PodTemplateSpec)
		early, late string // the pods' nodes before and after 300 s, including terminating pods
	}{
		{"unreachable", nil, "n1", "n1 n2"},
		{"not ready", nil, "n1", "n1 n2"},
		{"unreachable", tolerateBriefly, "n1 n2", "n1 n2"},
		{"unreachable", atMostOnce, "n2", "n2"}, // as are the pods of volumes with automatic failover
	} {
		runInBothActorModes(t, func(w *controltest.World) {
			addReadyNodes(w, "n1")
			d, set := deployment(1, "a"), replicaSet("db", 1, c.optIn)
			d.Spec.Selector, d.Spec.Template = set.Spec.Selector, set.Spec.Template
			d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
			w.Create(d)
			w.Advance(time.Second)
			addReadyNodes(w, "n2")
			failuresOfN1[c.failure](w)
			w.Advance(295 * time.Second)
			early := podNodes(w, "db")
			w.Advance(time.Minute)
			if late := podNodes(w, "db"); early != c.early || late != c.late {
				t.Errorf("%s: pods on %q and then %q, want %q and %q", c.failure, early, late, c.early, c.late)
			}
		})
	}
}

func TestAComposeServiceThatStopsFirstFailsOverUnlessItNeedsItsNode(t *testing.T) {
	nfs := func(p *corev1.PodTemplateSpec) {
		p.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: "nas", Path: "/data"}}}}
	}
	privatePort := func(p *corev1.PodTemplateSpec) {
		p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 8080, HostIP: "127.0.0.1", Protocol: corev1.ProtocolTCP}}
	}
	for _, c := range []struct {
		edit func(*corev1.PodTemplateSpec)
		want string
	}{{nil, "n2"}, {nfs, "n1"}, {privatePort, "n1"}} {
		runInBothActorModes(t, func(w *controltest.World) {
			addReadyNodes(w, "n1")
			d, set := deployment(1, "a"), replicaSet("db", 1, c.edit)
			d.Labels = map[string]string{composelabels.ManagedBy: composelabels.Manager}
			d.Spec.Selector, d.Spec.Template = set.Spec.Selector, set.Spec.Template
			d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
			w.Create(d)
			w.Advance(time.Second)
			addReadyNodes(w, "n2")
			failuresOfN1["unreachable"](w)
			w.Advance(30 * time.Second)
			if got := podNodes(w, "db"); got != c.want {
				t.Errorf("pods on %q, want %q", got, c.want)
			}
		})
	}
}

func TestPodsWaitForTheReplacementOfAHungRuntime(t *testing.T) {
	const hung = nodecondition.RuntimeDown + "context deadline exceeded"
	for _, c := range []struct {
		name     string
		message  string
		notReady string // the node's timeout
		outage   time.Duration
		want     string // the pods' nodes after the outage
	}{
		{"replaced in time", hung, "30s", 170 * time.Second, "n1"},
		{"being configured", nodecondition.RuntimeNetworkNotReady + "it is being configured", "30s", 170 * time.Second, "n1"},
		{"not replaced in time", hung, "30s", 190 * time.Second, "n1 n2"},
		{"a shorter timeout", hung, "10s", 15 * time.Second, "n1 n2"},
		{"a longer timeout", hung, "5m", 290 * time.Second, "n1"},
		{"another cause too", "node is shutting down, " + hung, "30s", 35 * time.Second, "n1 n2"},
	} {
		t.Run(c.name, func(t *testing.T) {
			runInBothActorModes(t, func(w *controltest.World) {
				addReadyNodes(w, "n1")
				w.Create(replicaSet("web", 1, nil))
				addReadyNodes(w, "n2")
				key := api.Key{Resource: "nodes", Name: "n1"}
				node := w.Get(key).(*corev1.Node)
				annotated := node.DeepCopy()
				metav1.SetMetaDataAnnotation(&annotated.ObjectMeta, liveness.NotReadyAnnotation, c.notReady)
				w.Must(command.Replace(node, annotated))

				down := w.Get(key).(*corev1.Node).DeepCopy()
				down.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionFalse, Message: c.message}}
				w.Must(command.Change{Op: command.Status, Key: key, Object: down})
				w.Advance(c.outage)
				reportReady(w, "n1", corev1.ConditionTrue)
				w.Advance(time.Second)
				if got := podNodes(w, "web"); got != c.want {
					t.Errorf("the pods are on %q, want %q", got, c.want)
				}
			})
		})
	}
}
