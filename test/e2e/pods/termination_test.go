//go:build integration

package pods_test

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
)

// A killed container restarts in the same pod: immediately the first time, and then with a backoff. 137 is the
// exit code for SIGKILL.
func TestAContainerIsKilled(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	h.TroupeIn(e2e.RCManifest("web", 1, "troupe-test"), "apply", "-f", "-")
	before := e2e.WaitReady(t, h, "web", 1)[0]
	for n := int32(1); n <= 3; n++ {
		now := e2e.Pod(t, h, before.Name)
		pid := e2e.Tasks(h)[e2e.ContainerID(now)]
		if pid == 0 {
			t.Fatalf("container %s does not run: %v", e2e.ContainerID(now), e2e.Tasks(h))
		}
		killed := time.Now()
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		if n == 2 {
			e2e.WaitPod(t, h, before.Name, "backs off from the second time on", func(p *corev1.Pod) bool {
				w := p.Status.ContainerStatuses[0].State.Waiting
				return w != nil && w.Reason == "CrashLoopBackOff"
			})
		}
		after := e2e.WaitPod(t, h, before.Name, fmt.Sprintf("runs again after %d", n), func(p *corev1.Pod) bool {
			return e2e.IsReady(p) && p.Status.ContainerStatuses[0].RestartCount == n
		})
		t.Logf("restart %d: running again after %s", n, time.Since(killed).Round(time.Millisecond))
		if after.UID != before.UID || after.Status.PodIP != before.Status.PodIP {
			t.Errorf("restart %d: uid %s, address %s; was %s, %s", n, after.UID, after.Status.PodIP, before.UID, before.Status.PodIP)
		}
		if last := after.Status.ContainerStatuses[0].LastTerminationState.Terminated; last == nil || last.ExitCode != 137 {
			t.Errorf("restart %d: last state %+v", n, after.Status.ContainerStatuses[0].LastTerminationState)
		}
		if n == 2 {
			break // the third would wait for 20 s
		}
	}
	e2e.WaitHTTP(t, h, "http://"+before.Status.PodIP+":8080/")
}

// TestHowPodsEnd checks the status after a success, an error with a termination message, an OOM kill and a crash loop.
// "troupe-test exit" exits with the given code, and "troupe-test memory" allocates the given amount.
func TestHowPodsEnd(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	for name, m := range map[string]string{
		"good":  e2e.PodManifest("good", "troupe-test", []string{"exit", "0"}, "restartPolicy: Never"),
		"bad":   e2e.PodManifest("bad", "troupe-test", []string{"exit", "--message", "because", "3"}, "restartPolicy: Never"),
		"again": e2e.PodManifest("again", "troupe-test", []string{"exit", "5"}, "restartPolicy: OnFailure"),
		"hog":   strings.Replace(e2e.PodManifest("hog", "troupe-test", []string{"memory", "200Mi"}, "restartPolicy: Never"), "args:", "resources: {limits: {memory: 30Mi}}, args:", 1),
	} {
		if out := h.TroupeIn(m, "apply", "-f", "-"); !strings.Contains(out, "pod/"+name+" created") {
			t.Fatal(out)
		}
	}
	e2e.WaitPod(t, h, "good", "has succeeded", e2e.InPhase(corev1.PodSucceeded))
	bad := e2e.WaitPod(t, h, "bad", "has failed", e2e.InPhase(corev1.PodFailed))
	if s := bad.Status.ContainerStatuses[0].State.Terminated; s == nil || s.ExitCode != 3 || s.Reason != "Error" || s.Message != "because" {
		t.Errorf("pod bad has %+v, want exit code 3 with its message", bad.Status.ContainerStatuses[0].State)
	}
	hog := e2e.WaitPod(t, h, "hog", "has failed", e2e.InPhase(corev1.PodFailed))
	if s := hog.Status.ContainerStatuses[0].State.Terminated; s == nil || s.Reason != "OOMKilled" || s.ExitCode != 137 {
		t.Errorf("pod hog has %+v, want OOMKilled", hog.Status.ContainerStatuses[0].State)
	}
	again := e2e.WaitPod(t, h, "again", "backs off", func(p *corev1.Pod) bool {
		s := p.Status.ContainerStatuses
		return len(s) == 1 && s[0].State.Waiting != nil && s[0].State.Waiting.Reason == "CrashLoopBackOff" && s[0].RestartCount > 0
	})
	if s := again.Status.ContainerStatuses[0].LastTerminationState.Terminated; s == nil || s.ExitCode != 5 {
		t.Errorf("pod again has %+v, want a last exit code of 5", again.Status.ContainerStatuses[0])
	}
}

// A deleted pod gets SIGTERM and time to exit. One that ignores the signal is killed after its grace period.
func TestAGracefulEnd(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	// "signals" logs "got terminated" on SIGTERM, and exits after --linger. PodManifest's grace period is 2 s, which
	// this pod raises to 30 s.
	m := strings.Replace(e2e.PodManifest("slow", "troupe-test", []string{"signals", "--linger", "15s"}), "Seconds: 2", "Seconds: 30", 1)
	h.TroupeIn(m, "apply", "-f", "-")
	e2e.WaitPod(t, h, "slow", "runs", e2e.IsReady)
	h.TroupeIn(e2e.PodManifest("deaf", "troupe-test", []string{"signals", "--ignore-term"}), "apply", "-f", "-")
	e2e.WaitPod(t, h, "deaf", "runs", e2e.IsReady)
	h.Troupe("delete", "pod", "slow", "--wait=false")
	e2e.WaitPod(t, h, "slow", "is being deleted and got its signal", func(p *corev1.Pod) bool {
		return p.DeletionTimestamp != nil && strings.Contains(h.Troupe("logs", "slow"), "got terminated")
	})
	e2e.WaitDeleted(t, h, "slow")
	h.Troupe("delete", "pod", "deaf") // waits: SIGKILL after its 2 s
	e2e.WaitDeleted(t, h, "deaf")
}
