//go:build integration && long

package workloads_test

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
)

// breakableApp returns a Deployment whose container exits if its pod has the annotation "broken". A replacement
// comes from the template, and so works.
func breakableApp(name string, replicas int, specLine string) string {
	return fmt.Sprintf(`---
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  replicas: %[2]d
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      %[3]s
      terminationGracePeriodSeconds: 1
      volumes: [{name: pod, downwardAPI: {items: [{path: broken, fieldRef: {fieldPath: "metadata.annotations['broken']"}}]}}]
      containers:
      - name: app
        image: busybox
        imagePullPolicy: Never
        command: [sh, -c, 'until [ -s /pod/broken ]; do sleep 1; done; exit 1']
        readinessProbe: {exec: {command: [test, "!", -s, /pod/broken]}}
        volumeMounts: [{name: pod, mountPath: /pod}]
`, name, replicas, specLine)
}

const (
	strictBudget = `---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: guarded}
spec: {minAvailable: 2, selector: {matchLabels: {app: guarded}}}
`
	onePerNode = `affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: spread}}}]}}`
)

// A namespace has one trial at a time, so the trial of "next" shows that the waiting one has freed its slot.
func TestTrialsKeepWorkingPods(t *testing.T) {
	t.Parallel()
	cluster := e2e.StartCluster(t, 1, 1)
	for _, h := range cluster.Hosts {
		h.LoadImages("busybox")
	}
	h := cluster.Hosts[0]
	apps := breakableApp("guarded", 1, "") + breakableApp("next", 1, "") + breakableApp("spread", 2, onePerNode)
	h.TroupeIn(apps+strictBudget, "apply", "-f", "-")
	breakPod := func(app string, replicas int) string {
		h.Troupe("rollout", "status", "deployment/"+app)
		name := e2e.WaitReady(t, h, app, replicas)[0].Name
		h.Troupe("annotate", "pod", name, "broken=true")
		return name
	}
	original := breakPod("guarded", 1)
	e2e.WaitOutput(t, h, "has started pod", "why", "deployment/guarded")
	breakPod("next", 1)
	breakPod("spread", 2)

	t.Log("a budget protects the crashing pod")
	e2e.WaitOutput(t, h, "keeps both pods", "why", "deployment/guarded")
	e2e.WaitOutput(t, h, "disruption budget", "why", "deployment/guarded")
	e2e.WaitOutput(t, h, "of a replacement on node", "why", "deployment/next")
	pods := slices.DeleteFunc(e2e.Pods(t, h, "guarded"), func(p corev1.Pod) bool { return p.DeletionTimestamp != nil })
	replacement := slices.IndexFunc(pods, func(p corev1.Pod) bool { return p.Name != original && e2e.IsReady(&p) })
	if len(pods) != 2 || replacement < 0 {
		t.Fatalf("want pod %s and its ready replacement, got:\n%s", original, h.Troupe("get", "pods"))
	}
	h.Troupe("delete", "pdb", "guarded")
	if got, want := e2e.WaitReady(t, h, "guarded", 1)[0].Name, pods[replacement].Name; got != want {
		t.Errorf("without the budget, pod %s remains, want %s", got, want)
	}

	t.Log("anti-affinity prevents a trial")
	e2e.WaitOutput(t, h, "anti-affinity", "why", "deployment/spread")
}
