//go:build integration

package workloads_test

import (
	"bufio"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

// waitImages waits until the number of Ready pods per image equals want, among the pods that match
// selector and are not terminating. A count of 0 means that such pods exist, but none is Ready.
func waitImages(t *testing.T, h *lab.Host, selector string, want map[string]int) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, fmt.Sprintf("the pods of %s are %v", selector, want), func() error {
		all, err := h.Client().CoreV1().Pods(h.Namespace).List(t.Context(), metav1.ListOptions{LabelSelector: selector})
		if err != nil {
			return err
		}
		got := map[string]int{}
		for i := range all.Items {
			p := &all.Items[i]
			if p.DeletionTimestamp != nil {
				continue
			}
			image := p.Spec.Containers[0].Image
			got[image] += 0
			if e2e.IsReady(p) {
				got[image]++
			}
		}
		if !maps.Equal(got, want) {
			return fmt.Errorf("they are %v", got)
		}
		return nil
	})
}

// TestADeploymentIsRolledOut covers update, undo, pause, a stalled rollout and an agent crash. season-1.yaml has
// three replicas of the old image, and season-2.json two of the newer one.
func TestADeploymentIsRolledOut(t *testing.T) {
	t.Parallel()
	const (
		old, newer = "nginx:1.26", "nginx:1.28"
		web        = "deployment/billboard"
		selector   = "hangs=outside"
	)
	h := e2e.Start(t, "nginx")
	waitRolledOut := func(what string, want map[string]int) {
		t.Helper()
		if out := h.Troupe("rollout", "status", web, "--timeout=3m"); !strings.Contains(out, "successfully rolled out") {
			t.Fatalf("%s: %s", what, out)
		}
		waitImages(t, h, selector, want)
	}
	h.Troupe("apply", "-f", repo.Path("test/lab/manifests/season-1.yaml"))
	waitRolledOut("created", map[string]int{old: 3})
	checkServes := func() {
		t.Helper()
		all, err := h.Client().CoreV1().Pods(h.Namespace).List(t.Context(), metav1.ListOptions{LabelSelector: selector})
		if err != nil {
			t.Fatal(err)
		}
		ready := slices.IndexFunc(all.Items, func(p corev1.Pod) bool { return e2e.IsReady(&p) && p.DeletionTimestamp == nil })
		if output := e2e.WaitHTTP(t, h, "http://"+all.Items[ready].Status.PodIP); !strings.Contains(output, "Welcome to nginx!") {
			t.Errorf("want nginx's welcome page, got: %s", output)
		}
	}
	checkServes()

	h.Troupe("apply", "-f", repo.Path("test/lab/manifests/season-2.json"))
	waitRolledOut("another image and fewer", map[string]int{newer: 2})
	checkServes()
	h.Troupe("rollout", "undo", web)
	waitRolledOut("rolled back", map[string]int{old: 2})
	// The undo has turned revision 1 into revision 3.
	if out := h.Troupe("rollout", "history", web); !strings.Contains(out, "\n2 ") || !strings.Contains(out, "\n3 ") {
		t.Errorf("want revisions 2 and 3 in the history:\n%s", out)
	}

	h.Troupe("rollout", "pause", web)
	h.Troupe("set", "image", web, "web="+newer)
	h.Troupe("scale", web, "--replicas=4")
	waitImages(t, h, selector, map[string]int{old: 4})
	h.Troupe("rollout", "resume", web)
	waitRolledOut("paused, scaled and resumed", map[string]int{newer: 4})

	h.Troupe("patch", web, "-p", `{"spec":{"progressDeadlineSeconds":5}}`)
	h.Troupe("set", "image", web, "web=nosuch:1")
	if out, output, code := h.TryTroupe("", "rollout", "status", web, "--timeout=3m"); code == 0 || !strings.Contains(output, "exceeded its progress deadline") {
		t.Errorf("a broken image: code %d: %s%s", code, out, output)
	}
	// With the default 25% for maxUnavailable and maxSurge, the rollout of 4 replicas stalls at 3 working and 2 broken
	// pods. Scaling to 8 allows 10 pods, which are divided in the same ratio: 6 and 4.
	waitImages(t, h, selector, map[string]int{newer: 3, "nosuch:1": 0})
	h.Troupe("scale", web, "--replicas=8")
	waitImages(t, h, selector, map[string]int{newer: 6, "nosuch:1": 0})
	if out := h.Troupe("get", "pods", "-l", selector, "-o", "jsonpath={.items[*].spec.containers[0].image}"); strings.Count(out, "nosuch:1") != 4 {
		t.Errorf("want 4 pods of the new image after scaling, got: %s", out)
	}
	checkServes()
	h.Troupe("patch", web, "-p", `{"spec":{"progressDeadlineSeconds":600}}`)
	h.Troupe("rollout", "undo", web)
	waitRolledOut("the broken image rolled back", map[string]int{newer: 8})

	h.Troupe("set", "image", web, "web="+old)
	h.Kill()
	h.Up()
	waitRolledOut("the agent killed amid a rollout", map[string]int{old: 8})
	if out := h.Troupe("describe", web); !strings.Contains(out, "ScalingReplicaSet") || !strings.Contains(out, "NewReplicaSetAvailable") {
		t.Errorf("describe:\n%s", out)
	}
	h.Troupe("delete", web)
	waitImages(t, h, selector, map[string]int{})
}

// "troupe rolling-update" replaces a ReplicationController's pods from the client, as kubectl once did.
func TestAnInterruptedRollingUpdateResumes(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	h.TroupeIn(e2e.RCManifest("web", 3, "nginx:1.14.2"), "apply", "-f", "-")
	e2e.WaitReady(t, h, "web", 3)
	update := []string{"rolling-update", "web", "--image=nginx:1.16.1", "--update-period=0", "--poll-interval=100ms"}

	c := h.TroupeCommand(t.Context(), update...)
	output, err := c.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(output); lines.Scan(); {
		// Interrupt the command when it scales the new controller to two of three replicas.
		if strings.HasSuffix(lines.Text(), " up to 2") {
			if err := c.Process.Signal(os.Interrupt); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := c.Wait(); err == nil {
		t.Error("the interrupted command exited with 0")
	}
	if out := h.Troupe(update...); !strings.Contains(out, "Continuing update with existing controller web-") || !strings.Contains(out, "replicationcontroller/web rolling updated") {
		t.Errorf("the repeated command did not resume and finish:\n%s", out)
	}
	waitImages(t, h, "app=web", map[string]int{"nginx:1.16.1": 3})
	if out := h.Troupe("get", "rc", "-o", "jsonpath={.items[*].metadata.name} {.items[*].metadata.annotations}"); strings.Contains(out, "kubectl.kubernetes.io/update") || !strings.HasPrefix(out, "web ") {
		t.Errorf("want the controller web without update annotations, got: %s", out)
	}
	for _, p := range e2e.Pods(t, h, "web") {
		if s := p.Status.ContainerStatuses; p.DeletionTimestamp == nil && s[0].RestartCount != 0 {
			t.Errorf("pod %s: %s", p.Name, e2e.ContainerStates(&p))
		}
	}
}
