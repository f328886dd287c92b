//go:build integration

package workloads_test

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const workloadManifests = `apiVersion: batch/v1
kind: Job
metadata: {name: build}
spec:
  completions: 3
  parallelism: 2
  completionMode: Indexed
  template:
    spec:
      restartPolicy: Never
      containers:
      - {name: c, image: busybox, imagePullPolicy: Never, command: [sh, -c, 'echo plank $JOB_COMPLETION_INDEX']}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: bell}
spec:
  schedule: "* * * * *"
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers:
          - {name: c, image: busybox, imagePullPolicy: Never, command: [echo, ding]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: cast}
spec:
  replicas: 2
  serviceName: cast
  selector: {matchLabels: {app: cast}}
  template:
    metadata: {labels: {app: cast}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - {name: c, image: busybox, imagePullPolicy: Never, command: [sleep, infinity], env: [{name: ACT, value: one}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: light}
spec:
  selector: {matchLabels: {app: light}}
  template:
    metadata: {labels: {app: light}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - {name: c, image: busybox, imagePullPolicy: Never, command: [sleep, infinity]}
`

// The workloads of the embedded Kubernetes controllers run on three nodes. Each controller starts only when it has
// objects, and is then listed by "troupe actors".
func TestKubernetesOwnControllers(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 1, 2) // one server (m1) and two workers (m2, m3)
	for _, h := range c.Hosts {
		h.LoadImages("busybox")
	}
	h := c.Hosts[0]
	controllerRunning := regexp.MustCompile(`(?m)^ +daemonset +Running`)
	if out := h.Troupe("actors"); controllerRunning.MatchString(out) {
		t.Errorf("the DaemonSet controller runs without any DaemonSet:\n%s", out)
	}
	h.TroupeIn(workloadManifests, "apply", "-f", "-")
	pods := func(selector string) []corev1.Pod {
		t.Helper()
		all, err := h.Client().CoreV1().Pods("default").List(t.Context(), metav1.ListOptions{LabelSelector: selector})
		if err != nil {
			t.Fatal(err)
		}
		return all.Items
	}

	t.Run("a job's completions", func(t *testing.T) {
		h := h.For(t)
		h.Troupe("wait", "--for=condition=complete", "job/build", "--timeout=3m")
		if out := h.Troupe("logs", "-l", "job-name=build"); strings.Count(out, "plank") != 3 || !strings.Contains(out, "plank 2") {
			t.Errorf("want one log line for each of three indexes:\n%s", out)
		}
		if out := h.Troupe("why", "job/build"); !strings.Contains(out, "has completed") {
			t.Errorf("why does not report the completion: %s", out)
		}
		if out := h.Troupe("history", "job/build"); !strings.Contains(out, "job-controller") {
			t.Errorf("the history does not name job-controller:\n%s", out)
		}
	})
	t.Run("a DaemonSet runs on each node", func(t *testing.T) {
		h := h.For(t)
		h.Troupe("rollout", "status", "daemonset/light", "--timeout=3m")
		if out := h.Troupe("actors"); !controllerRunning.MatchString(out) {
			t.Errorf("the DaemonSet controller is not running:\n%s", out)
		}
		var nodes []string
		for _, p := range pods("app=light") {
			nodes = append(nodes, p.Spec.NodeName)
		}
		slices.Sort(nodes)
		if fmt.Sprint(nodes) != "[m1 m2 m3]" {
			t.Errorf("the pods are on %v, want one on each node", nodes)
		}
		h.Troupe("drain", "m3", "--ignore-daemonsets", "--force", "--timeout=2m")
		h.Troupe("rollout", "status", "daemonset/light", "--timeout=1m")
		h.Troupe("uncordon", "m3")
	})
	t.Run("a StatefulSet rolls out and back", func(t *testing.T) {
		h := h.For(t)
		checkRolledOut := func(want string) {
			t.Helper()
			h.Troupe("rollout", "status", "statefulset/cast", "--timeout=3m")
			got := map[string]string{}
			for _, p := range pods("app=cast") {
				got[p.Name] = p.Spec.Containers[0].Env[0].Value
			}
			if !maps.Equal(got, map[string]string{"cast-0": want, "cast-1": want}) {
				t.Errorf("ACT by pod = %v, want %s", got, want)
			}
		}
		checkRolledOut("one")
		h.Troupe("set", "env", "statefulset/cast", "ACT=two")
		checkRolledOut("two")
		h.Troupe("rollout", "undo", "statefulset/cast")
		checkRolledOut("one")
	})
	t.Run("a cron job", func(t *testing.T) {
		lab.Eventually(t, e2e.Timeout, "one of its Jobs succeeds", func() error {
			jobs, err := h.Client().BatchV1().Jobs("default").List(t.Context(), metav1.ListOptions{})
			if err != nil {
				return err
			}
			for _, j := range jobs.Items {
				if strings.HasPrefix(j.Name, "bell-") && j.Status.Succeeded == 1 {
					return nil
				}
			}
			return fmt.Errorf("%d jobs", len(jobs.Items))
		})
	})
	t.Run("pods are deleted with their owners", func(t *testing.T) {
		h := h.For(t)
		h.Troupe("delete", "job/build", "cronjob/bell", "statefulset/cast", "daemonset/light", "--cascade=foreground", "--timeout=2m")
		if left := pods(""); len(left) > 0 {
			t.Errorf("%d pods are left, such as %s", len(left), left[0].Name)
		}
	})
}
