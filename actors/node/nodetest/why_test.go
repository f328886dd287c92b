package nodetest_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/actors/node/nodetest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/container/fake"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// These tests check the output of "troupe why", in which an indented line is a cause of the line above. The cluster
// (nodetest.go) has one node, n1, with 16 GiB of memory. nodetest.Pod is bound to it, and has one container, c.

func podKey(name string) api.Key { return api.Key{Resource: "pods", Namespace: "default", Name: name} }

// expectWhy compares an object's explanation with want, line by line; … matches any text.
func expectWhy(w *nodetest.World, key api.Key, want ...string) {
	w.T.Helper()
	got := w.Why(key)
	lines := strings.Split(got, "\n")
	ok := len(lines) == len(want)
	for i := range min(len(lines), len(want)) {
		before, after, cut := strings.Cut(want[i], "…")
		ok = ok && strings.HasPrefix(lines[i], before) && strings.HasSuffix(lines[i], after) && (cut || lines[i] == want[i])
	}
	if !ok {
		w.T.Errorf("%s:\n%s\nwant:\n%s", key, got, strings.Join(want, "\n"))
	}
}

// asks sets a memory request, and leaves the pod to the scheduler.
func asks(memory string) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Spec.NodeName = ""
		p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(memory)}
	}
}

func TestWhyAPodWaits(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Make(nodetest.Pod("fine"))
		w.Advance(time.Second)
		expectWhy(w, podKey("fine"), "pod fine is ready")

		w.Make(nodetest.Pod("large", asks("64Gi")))
		expectWhy(w, podKey("large"), "pod large is Pending: 1 node lacks memory (needs 64Gi, and the largest node has …Gi in total)")

		w.Make(nodetest.Pod("gated", asks("1Gi"), func(p *corev1.Pod) { p.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: "example.com/quota"}} }))
		expectWhy(w, podKey("gated"), "pod gated is Pending: its scheduling gates must be removed first (example.com/quota)")

		w.Make(nodetest.Pod("foreign", asks("1Gi"), func(p *corev1.Pod) { p.Spec.SchedulerName = "other" }))
		expectWhy(w, podKey("foreign"), `pod foreign is Pending: its scheduler "other" has not scheduled it`)

		w.Make(nodetest.Pod("misnamed", func(p *corev1.Pod) { p.Spec.Containers[0].Image = "no/such:1" }))
		w.Advance(3 * time.Second)
		expectWhy(w, podKey("misnamed"), "pod misnamed is not ready", "  container c cannot pull image no/such:1: …")

		w.Make(nodetest.Pod("never", func(p *corev1.Pod) {
			p.Spec.Containers[0].Image, p.Spec.Containers[0].ImagePullPolicy = "no/such:1", corev1.PullNever
		}))
		expectWhy(w, podKey("never"), "pod never is not ready", `  container c cannot get its image: Container image "no/such:1" is not present with pull policy of Never`)

		w.Make(nodetest.Pod("env", func(p *corev1.Pod) {
			p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "gone"}}}}
		}))
		expectWhy(w, podKey("env"), "pod env is not ready", `  container c cannot be created: configmap "gone" not found`)

		w.Make(nodetest.Pod("held", nodetest.Finalizer("example.com/hold")))
		w.DeletePod("held", 0)
		w.Advance(time.Second)
		expectWhy(w, podKey("held"), "pod held is blocked from deletion by finalizer example.com/hold, which the responsible controller must remove")
	})
}

func TestWhyAnImageIsNotThere(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Runtime.Offer("slow/app:1", fake.Offer{Size: 3 << 20, Takes: time.Minute})
		w.Make(nodetest.Pod("slow", func(p *corev1.Pod) { p.Spec.Containers[0].Image = "slow/app:1" }))
		w.Advance(10 * time.Second)
		expectWhy(w, podKey("slow"), "pod slow is not ready", "  container c is waiting for its image", "    image slow/app:1 is being pulled: …")
	})
}

func TestWhyAVolumeIsNotThere(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Make(nodetest.Pod("web", func(p *corev1.Pod) {
			p.Spec.Volumes = []corev1.Volume{{Name: "config", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "gone"}}}}
			p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "config", MountPath: "/config"}}
		}))
		w.Advance(time.Second)
		expectWhy(w, podKey("web"), "pod web is Pending: secret gone, which it mounts, does not exist")
	})
}

// Within 15 s, the container runs three times: the first restart is immediate, and the second follows after 10 s.
func TestWhyAContainerRestarts(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		w.Runtime.AddImage("crash:1", fake.Behaviour{Exits: true, ExitAfter: 10 * time.Millisecond, ExitCode: 3, Message: "starting\nno database at db:5432\n"})
		w.Make(nodetest.Pod("crash", func(p *corev1.Pod) { p.Spec.Containers[0].Image = "crash:1" }))
		w.Advance(15 * time.Second)
		expectWhy(w, podKey("crash"), "pod crash is not ready", "  container c has exited with code 3, 3 times in a row; last output: no database at db:5432")
	})
}

func deployment(name string, replicas int32, edit func(*corev1.PodSpec)) *appsv1.Deployment {
	labels := map[string]string{"app": name}
	p := nodetest.Pod(name, unplaced(edit))
	return &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec: appsv1.DeploymentSpec{
			Replicas: &replicas, Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: p.Spec},
		},
	}
}

func unplaced(edit func(*corev1.PodSpec)) func(*corev1.Pod) {
	return func(p *corev1.Pod) {
		p.Spec.NodeName = ""
		if edit != nil {
			edit(&p.Spec)
		}
	}
}

func TestWhyARolloutWaits(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		key := api.Key{Resource: "deployments.apps", Namespace: "default", Name: "web"}
		probe := &corev1.Probe{ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Path: "/ready", Port: intstr.FromInt32(80)}}}
		w.Create(deployment("web", 2, func(p *corev1.PodSpec) { p.Containers[0].ReadinessProbe = probe }))
		service := &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
			Spec:       corev1.ServiceSpec{Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Port: 80}}},
		}
		w.Create(service)
		w.Advance(5 * time.Second)
		expectWhy(w, key, "deployment web is complete: all 2 pods are ready")
		expectWhy(w, api.KeyOf(service), "service web routes to 2 pods: all 2 pods are ready")

		w.Probes.Answer(func(pod.Target, *corev1.Probe) pod.Answer {
			return pod.Answer{Outcome: pod.Failed, Output: "HTTP probe failed with statuscode: 503"}
		})
		controltest.Update(w.World, key, func(d *appsv1.Deployment) { d.Spec.Template.Annotations = map[string]string{"v": "2"} })
		w.Advance(5 * time.Second)
		expectWhy(w, key, "deployment web is rolling out: 0 of 2 pods with the new template are ready, and 2 with an old template are still present",
			"  replica set web-… has 1 pod: its pod is not ready",
			"    pod web-… is not ready",
			"      container c is failing its readiness probe: HTTP probe failed with statuscode: 503")
		w.Advance(30 * time.Second)
		// By now, the two old pods have failed three probes too.
		expectWhy(w, api.KeyOf(service), "service web has no ready endpoint: 3 of 3 pods are not ready",
			"  pod web-… is not ready", "    container c is failing its readiness probe: …",
			"  pod web-… is not ready", "    container c is failing its readiness probe: …",
			"  pod web-… is not ready", "    container c is failing its readiness probe: …")

		other := service.DeepCopy()
		other.Name, other.Spec.Selector = "other", map[string]string{"app": "wbe"}
		w.Create(other)
		expectWhy(w, api.KeyOf(other), "service other has no endpoints: no pod has the labels app=wbe")
	})
}

func TestWhyANamespaceStays(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		key := api.Key{Resource: "namespaces", Name: "shop"}
		w.Create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}})
		expectWhy(w, key, "namespace shop is active")
		claim := w.Create(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "claim", Finalizers: []string{"example.com/hold"}}})
		expectWhy(w, api.KeyOf(claim), "config map claim waits for nothing")
		w.Delete(key)
		w.Advance(time.Second)
		expectWhy(w, key, "namespace shop is blocked from deletion by finalizer example.com/hold on config map claim")
		expectWhy(w, api.KeyOf(claim), "config map claim is blocked from deletion by finalizer example.com/hold, which the responsible controller must remove")
	})
}

func TestWhyANodeAcceptsNoPods(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		key := api.Key{Resource: "nodes", Name: nodetest.Node}
		expectWhy(w, key, "node n1 is ready")
		controltest.Update(w.World, key, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		expectWhy(w, key, `node n1 is ready, but accepts no new pods: it is cordoned (run "troupe uncordon n1" to undo that)`)
		w.Make(nodetest.Pod("web", asks("1Gi")))
		expectWhy(w, podKey("web"), "pod web is Pending: 1 node is cordoned")
		w.Make(nodetest.Pod("bare"))
		w.Silence(nodetest.Node)
		w.StopAgent()
		w.Advance(30 * time.Second) // until the node has its NoExecute taint and its lease has expired
		expectWhy(w, podKey("bare"), "pod bare is on node n1, which is unreachable, and no controller would replace it: wait for the node, or "+
			`once you have confirmed that the node is powered off, run "troupe taint nodes n1 node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"`,
			"  node n1 is unreachable, and pods that can move are replaced")
		expectWhy(w, key, "node n1 is unreachable, and pods that can move are replaced")
	})
}

// The sixth failure exceeds the restart limit of the pod's worker.
func TestWhyAnActorDoesNotRespond(t *testing.T) {
	nodetest.Run(t, func(w *nodetest.World) {
		p := w.Make(nodetest.Pod("web"))
		for range 6 {
			w.Crash(nodetest.Path(p))
		}
		expectWhy(w, podKey("web"), "pod web is managed by the actor "+nodetest.Path(p)+", which failed too often and is backing off (failure injected on request); \"troupe actors restart n1:"+nodetest.Path(p)+"\" retries immediately")
	})
}
