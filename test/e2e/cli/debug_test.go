//go:build integration

package cli_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
)

// An interactive debug container sees the target's processes and network. The user can reattach after an
// agent crash, and the pod is unaffected.
func TestDebug(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "busybox")
	h.TroupeIn(e2e.PodManifest("web", "busybox", []string{"sh", "-c", "echo inside > /tmp/secret; exec sleep 7777"}), "apply", "-f", "-")
	before := e2e.WaitPod(t, h, "web", "runs", e2e.IsReady)
	// waitDebugger waits until the debug container's state satisfies f, and checks that the main container is
	// unchanged.
	waitDebugger := func(what string, f func(corev1.ContainerState) bool) *corev1.Pod {
		t.Helper()
		p := e2e.WaitPod(t, h, "web", what, func(p *corev1.Pod) bool {
			s := p.Status.EphemeralContainerStatuses
			return len(s) == 1 && f(s[0].State)
		})
		if got := e2e.ContainerStates(p); got != e2e.ContainerStates(before) || e2e.ContainerID(p) != e2e.ContainerID(before) {
			t.Errorf("the pod is %s, was %s", got, e2e.ContainerStates(before))
		}
		return p
	}

	// PodManifest names its container c. The debugger shares c's PID namespace, so process 1 is "sleep 7777".
	s := runInTerminal(t, h, "debug", "-it", "web", "--image=busybox", "--image-pull-policy=Never", "--target=c", "--profile=general")
	s.Expect("Defaulting debug container name to debugger-")
	s.Type("\r")
	s.Expect("# ")
	s.Type("tr '\\0' ' ' </proc/1/cmdline; echo; cat /proc/1/root/tmp/secret; hostname\r")
	s.Expect("\r\nsleep 7777 \r\n")
	s.Expect("inside\r\n")
	s.Expect("web\r\n")
	p := waitDebugger("runs a debug container", func(c corev1.ContainerState) bool { return c.Running != nil })
	debugger := p.Status.EphemeralContainerStatuses[0]
	if e := p.Spec.EphemeralContainers[0]; !strings.HasPrefix(debugger.Name, "debugger-") || e.TargetContainerName != "c" || debugger.Ready {
		t.Errorf("want an unready debugger that targets c: %+v: %+v", e, debugger)
	}
	if out := h.Troupe("exec", "web", "-c", debugger.Name, "--", "cat", "/proc/1/comm"); out != "sleep\n" {
		t.Errorf("exec sees %q as process 1", out)
	}
	if out := h.Troupe("describe", "pod", "web"); !strings.Contains(out, "Ephemeral Containers:\n  "+debugger.Name+":") {
		t.Errorf("describe lacks the debug container:\n%s", out)
	}

	h.Kill()
	h.Up()
	after := waitDebugger("still runs its debug container", func(c corev1.ContainerState) bool { return c.Running != nil }).Status.EphemeralContainerStatuses[0]
	if after.ContainerID != debugger.ContainerID || after.RestartCount != 0 {
		t.Errorf("it is %s after the agent's restart, was %s", after.ContainerID, debugger.ContainerID)
	}
	s = runInTerminal(t, h, "attach", "-it", "--quiet", "web", "-c", debugger.Name)
	s.Type("\r")
	s.Expect("# ")
	s.Type("exit 3\r")
	p = waitDebugger("has a terminated debug container", func(c corev1.ContainerState) bool { return c.Terminated != nil })
	if end := p.Status.EphemeralContainerStatuses[0].State.Terminated; end.ExitCode != 3 {
		t.Errorf("the debug container terminated with %+v, want exit code 3", end)
	}
	if log := h.Troupe("logs", "web", "-c", debugger.Name); !strings.Contains(log, "sleep 7777") {
		t.Errorf("the debug container's log lacks the session's output:\n%s", log)
	}

	// A running debug container stops with the pod.
	h.Troupe("debug", "web", "--image=busybox", "--image-pull-policy=Never", "--container=stays", "--", "sleep", "3600")
	e2e.WaitPod(t, h, "web", "runs a second debug container", func(p *corev1.Pod) bool {
		s := p.Status.EphemeralContainerStatuses
		return len(s) == 2 && s[1].State.Running != nil
	})
	h.Troupe("delete", "pod", "web", "--grace-period=1")
	e2e.WaitDeleted(t, h, "web")
	if left := e2e.Tasks(h); len(left) > 0 {
		t.Errorf("containers outlived their pod: %v", left)
	}
}
