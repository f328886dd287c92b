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

func TestADeploymentIsRolledOut(t *testing.T) {
	t.Parallel()
	const (
		old, now = "nginx:1.26", "nginx:1.28"
		web      = "deployment/billboard"
		selector = "hangs=outside"
	)
	h := e2e.Start(t, "nginx")
	done := func(what string, want map[string]int) {
		t.Helper()
		if out := h.Troupe("rollout", "status", web, "--timeout=3m"); !strings.Contains(out, "successfully rolled out") {
			t.Fatalf("%s: %s", what, out)
		}
		waitImages(t, h, selector, want)
	}
	h.Troupe("apply", "-f", "../../manifests/season-1.yaml")
	done("made", map[string]int{old: 3})
	page := func() {
		t.Helper()
		all, err := h.Client().CoreV1().Pods(h.Namespace).List(t.Context(), metav1.ListOptions{LabelSelector: selector})
		if err != nil {
			t.Fatal(err)
		}
		at := slices.IndexFunc(all.Items, func(p corev1.Pod) bool { return e2e.IsReady(&p) && p.DeletionTimestamp == nil })
		if said := e2e.WaitHTTP(t, h, "http://"+all.Items[at].Status.PodIP); !strings.Contains(said, "Welcome to nginx!") {
			t.Errorf("the page: %s", said)
		}
	}
	page()

	h.Troupe("apply", "-f", "../../manifests/season-2.json")
	done("another image and fewer", map[string]int{now: 2})
	page()
	h.Troupe("rollout", "undo", web)
	done("taken back", map[string]int{old: 2})
	if out := h.Troupe("rollout", "history", web); !strings.Contains(out, "\n2 ") || !strings.Contains(out, "\n3 ") {
		t.Errorf("history:\n%s", out)
	}

	h.Troupe("rollout", "pause", web)
	h.Troupe("set", "image", web, "web="+now)
	h.Troupe("scale", web, "--replicas=4")
	waitImages(t, h, selector, map[string]int{old: 4})
	h.Troupe("rollout", "resume", web)
	done("paused, scaled and resumed", map[string]int{now: 4})

	h.Troupe("patch", web, "-p", `{"spec":{"progressDeadlineSeconds":5}}`)
	h.Troupe("set", "image", web, "web=nosuch:1")
	if out, said, code := h.TryTroupe("", "rollout", "status", web, "--timeout=3m"); code == 0 || !strings.Contains(said, "exceeded its progress deadline") {
		t.Errorf("a broken image: code %d: %s%s", code, out, said)
	}
	waitImages(t, h, selector, map[string]int{now: 3, "nosuch:1": 0})
	h.Troupe("scale", web, "--replicas=8")
	waitImages(t, h, selector, map[string]int{now: 6, "nosuch:1": 0})
	if out := h.Troupe("get", "pods", "-l", selector, "-o", "jsonpath={.items[*].spec.containers[0].image}"); strings.Count(out, "nosuch:1") != 4 {
		t.Errorf("scaled amid a rollout: %s", out)
	}
	page()
	h.Troupe("patch", web, "-p", `{"spec":{"progressDeadlineSeconds":600}}`)
	h.Troupe("rollout", "undo", web)
	done("the broken image taken back", map[string]int{now: 8})

	h.Troupe("set", "image", web, "web="+old)
	h.Kill()
	h.Up()
	done("the agent killed amid a rollout", map[string]int{old: 8})
	if out := h.Troupe("describe", web); !strings.Contains(out, "ScalingReplicaSet") || !strings.Contains(out, "NewReplicaSetAvailable") {
		t.Errorf("describe:\n%s", out)
	}
	h.Troupe("delete", web)
	waitImages(t, h, selector, map[string]int{})
}

func TestAControllerIsRolledByHand(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	h.TroupeIn(e2e.RCManifest("web", 3, "nginx:1.14.2"), "apply", "-f", "-")
	e2e.WaitReady(t, h, "web", 3)
	update := []string{"rolling-update", "web", "--image=nginx:1.16.1", "--update-period=0", "--poll-interval=100ms"}

	c := h.TroupeCommand(t.Context(), update...)
	said, err := c.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(said); lines.Scan(); {
		if strings.HasSuffix(lines.Text(), " up to 2") {
			if err := c.Process.Signal(os.Interrupt); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := c.Wait(); err == nil {
		t.Error("interrupted, it says that all is well")
	}
	if out := h.Troupe(update...); !strings.Contains(out, "Continuing update with existing controller web-") || !strings.Contains(out, "replicationcontroller/web rolling updated") {
		t.Errorf("the same command again:\n%s", out)
	}
	waitImages(t, h, "app=web", map[string]int{"nginx:1.16.1": 3})
	if out := h.Troupe("get", "rc", "-o", "jsonpath={.items[*].metadata.name} {.items[*].metadata.annotations}"); strings.Contains(out, "kubectl.kubernetes.io/update") || !strings.HasPrefix(out, "web ") {
		t.Errorf("controllers: %s", out)
	}
	for _, p := range e2e.Pods(t, h, "web") {
		if s := p.Status.ContainerStatuses; p.DeletionTimestamp == nil && s[0].RestartCount != 0 {
			t.Errorf("pod %s: %s", p.Name, e2e.ContainerStates(&p))
		}
	}
}
