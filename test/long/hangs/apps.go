package hangs

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
)

// serve is a script that responds to HTTP requests with the name of its node.
const serve = `echo $NODE >/tmp/index.html; trap exit TERM; httpd -f -p 8080 -h /tmp & wait`

// app describes pods with the label app=name and one container, c.
type app struct {
	name      string
	script    string   // by default, serve
	command   string   // replaces the shell and its script
	image     string   // by default, busybox
	container []string // further fields of the container, in YAML
	spec      []string // further fields of the pod's spec, in YAML

	// These apply to a Deployment.
	replicas int // by default, 1
	rollback bool
}

// podSpec sets the variable APP, by which a fault of runc recognizes the container.
func (s *scenario) podSpec(a app) string {
	command := cmp.Or(a.command, fmt.Sprintf("sh, -c, %q", cmp.Or(a.script, serve)))
	return fmt.Sprintf(`{terminationGracePeriodSeconds: 5, automountServiceAccountToken: false,
  containers: [{name: c, image: %q, imagePullPolicy: IfNotPresent, command: [%s],
    env: [{name: APP, value: %s/%s}, {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}], %s}], %s}`,
		cmp.Or(a.image, "busybox"), command, s.namespace, a.name, strings.Join(a.container, ", "), strings.Join(a.spec, ", "))
}

// createPod creates a pod on the victim.
func (s *scenario) createPod(a app) {
	s.t.Helper()
	a.spec = append(slices.Clone(a.spec), "nodeName: "+s.victim.Name)
	s.apply(fmt.Sprintf("apiVersion: v1\nkind: Pod\nmetadata: {name: %s, labels: {app: %[1]s}}\nspec: %s", a.name, s.podSpec(a)))
}

// runPod creates a pod on the victim, and waits until it is ready.
func (s *scenario) runPod(a app) *corev1.Pod {
	s.t.Helper()
	s.createPod(a)
	return &s.awaitReady(a.name, 1)[0]
}

// deploy creates or updates a Deployment.
func (s *scenario) deploy(a app) {
	s.t.Helper()
	s.apply(fmt.Sprintf(`apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s, annotations: {troupe.sh/rollback-on-failure: "%[2]t"}}
spec: {replicas: %[3]d, selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}}, spec: %[4]s}}`,
		a.name, a.rollback, cmp.Or(a.replicas, 1), s.podSpec(a)))
}

// deployOnVictim deploys an app whose pods prefer the victim, but can run on any node.
func (s *scenario) deployOnVictim(a app) {
	s.t.Helper()
	a.spec = append(slices.Clone(a.spec), fmt.Sprintf(`affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [
  {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [%s]}]}}]}}`, s.victim.Name))
	s.deploy(a)
	s.awaitPod(a.name, "is on "+s.victim.Name, s.isOnVictim)
}

func (s *scenario) isOnVictim(p *corev1.Pod) bool { return p.Spec.NodeName == s.victim.Name }

// expose creates a Service for an app, and returns its URL.
func (s *scenario) expose(name string) string {
	s.t.Helper()
	service := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec:       corev1.ServiceSpec{Selector: map[string]string{"app": name}, Ports: []corev1.ServicePort{{Port: 8080}}},
	}
	created := must.Get(s.api.CoreV1().Services(s.namespace).Create(e2e.RequestContext(s.t), service, metav1.CreateOptions{}))(s.t)
	return "http://" + created.Spec.ClusterIP + ":8080/"
}

// awaitPods returns an app's pods once they meet a condition.
func (s *scenario) awaitPods(name, what string, condition func([]corev1.Pod) bool) (pods []corev1.Pod) {
	s.t.Helper()
	s.eventually(name+" "+what, func() error {
		list, err := s.api.CoreV1().Pods(s.namespace).List(e2e.RequestContext(s.t), metav1.ListOptions{LabelSelector: "app=" + name})
		if err != nil {
			return err
		}
		if pods = list.Items; condition(pods) {
			return nil
		}
		var states []string
		for _, p := range pods {
			states = append(states, fmt.Sprintf("%s on %s: %s", p.Name, p.Spec.NodeName, e2e.ContainerStates(&p)))
		}
		return fmt.Errorf("its pods are %q", states)
	})
	return pods
}

// awaitPod returns the first of an app's pods that meets a condition.
func (s *scenario) awaitPod(name, what string, condition func(*corev1.Pod) bool) *corev1.Pod {
	s.t.Helper()
	matches := func(p corev1.Pod) bool { return condition(&p) }
	pods := s.awaitPods(name, what, func(pods []corev1.Pod) bool { return slices.ContainsFunc(pods, matches) })
	return &pods[slices.IndexFunc(pods, matches)]
}

// awaitReady waits until an app has exactly n pods, all of them ready.
func (s *scenario) awaitReady(name string, n int) []corev1.Pod {
	s.t.Helper()
	unready := func(p corev1.Pod) bool { return !e2e.IsReady(&p) }
	return s.awaitPods(name, fmt.Sprintf("has %d pods, all ready", n), func(pods []corev1.Pod) bool {
		return len(pods) == n && !slices.ContainsFunc(pods, unready)
	})
}

func (s *scenario) awaitGone(name string) {
	s.t.Helper()
	s.awaitPods(name, "has no pods", func(pods []corev1.Pod) bool { return len(pods) == 0 })
}

func restarts(p *corev1.Pod) (n int32) {
	for _, status := range p.Status.ContainerStatuses {
		n += status.RestartCount
	}
	return n
}

func hasRestarted(p *corev1.Pod) bool { return restarts(p) > 0 }

// checkNotEvicted fails the row if one of the pods was deleted.
func (s *scenario) checkNotEvicted(pods ...corev1.Pod) {
	s.t.Helper()
	for _, p := range pods {
		now, err := s.api.CoreV1().Pods(p.Namespace).Get(e2e.RequestContext(s.t), p.Name, metav1.GetOptions{})
		if err != nil {
			s.t.Errorf("pod %s should have stayed: %v", p.Name, err)
		} else if now.DeletionTimestamp != nil {
			s.t.Errorf("pod %s should have stayed, but is terminating", p.Name)
		}
	}
}

// awaitBackends waits until a series of requests from the server succeeds, and reaches pods on exactly n nodes.
func (s *scenario) awaitBackends(url string, n int) {
	s.t.Helper()
	s.eventually(fmt.Sprintf("%s responds from %d nodes", url, n), func() error {
		reached := map[string]bool{}
		for range 4 * len(s.nodes) {
			node, err := e2e.Get(s.server, url)
			if err != nil {
				return err
			}
			reached[node] = true
		}
		if len(reached) != n {
			return fmt.Errorf("it responds from %q", slices.Sorted(maps.Keys(reached)))
		}
		return nil
	})
}

// csiVolume is a field of a pod's spec, and mountData the matching field of its container.
const (
	csiVolume = "volumes: [{name: data, csi: {driver: folders.troupe.test}}]"
	mountData = "volumeMounts: [{name: data, mountPath: /data}]"
)

const csiDriver = `apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: folders.troupe.test}
spec: {attachRequired: false, volumeLifecycleModes: [Ephemeral]}
---
apiVersion: v1
kind: Pod
metadata: {name: driver}
spec:
  nodeName: %[1]s
  containers:
  - name: c
    image: csi-driver:1
    args: [%[2]s]
    securityContext: {privileged: true}
    volumeMounts:
    - {name: registry, mountPath: %[2]s/plugins_registry}
    - {name: pods, mountPath: %[2]s/pods, mountPropagation: Bidirectional}
    - {name: volumes, mountPath: /volumes}
  volumes:
  - {name: registry, hostPath: {path: %[2]s/plugins_registry, type: Directory}}
  - {name: pods, hostPath: {path: %[2]s/pods}}
  - {name: volumes, emptyDir: {}}
`
