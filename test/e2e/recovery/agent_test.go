//go:build integration

package recovery_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// Requests that arrive while the agent is down are served by the next agent. The keeper, a helper process that
// holds the listening sockets, starts one after both a kill and a graceful exit; only "troupe down" stops the
// agent permanently. The option Restart enables that.
func TestRequestsWaitForTheNextAgent(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{Containerd: lab.StartContainerd(t), Restart: true})
	for _, c := range []struct {
		how string
		end func()
	}{{"killed", h.Kill}, {"terminated", h.End}, {"terminated again", h.End}} {
		before := h.PID()
		c.end()
		for _, network := range []string{"udp", "tcp"} {
			if err := queryDNSOnce(t, h, network); err != nil {
				t.Errorf("%s: a DNS query over %s: %v", c.how, network, err)
			}
		}
		h.Troupe("get", "nodes")
		lab.Eventually(t, e2e.Timeout, "another agent is there", func() error {
			if now := h.PID(); now == before {
				return fmt.Errorf("process %d", now)
			}
			return nil
		})
	}
	h.Down()
	if agents := h.Processes("trouped"); len(agents) > 0 {
		t.Errorf("agents still run after troupe down: %v", agents)
	}
}

// queryDNSOnce sends one query to the cluster DNS, and waits for the response without retrying.
func queryDNSOnce(t *testing.T, h *lab.Host, network string) error {
	c, err := h.Dial(t.Context(), network, "10.96.0.10:53")
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(e2e.Timeout)); err != nil {
		return err
	}
	conn := dns.Conn{Conn: c}
	if err := conn.WriteMsg(new(dns.Msg).SetQuestion("dns-version.cluster.local.", dns.TypeTXT)); err != nil {
		return err
	}
	m, err := conn.ReadMsg()
	if err == nil && len(m.Answer) != 1 {
		err = fmt.Errorf("%v", m)
	}
	return err
}

// Containers and their logs do not depend on the agent. Each pod prints consecutive numbers, so a lost line shows
// as a gap.
func TestTheAgentIsKilledUnderThirtyPods(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	h.TroupeIn(e2e.RCManifest("count", 30, "troupe-test", "count", "--rate", "50"), "apply", "-f", "-")
	before := e2e.WaitReady(t, h, "count", 30)
	// This pod exits 4 s after SIGTERM, so PodManifest's grace period of 2 s is raised.
	slow := strings.Replace(e2e.PodManifest("slow", "troupe-test", []string{"signals", "--linger", "4s"}), "Seconds: 2", "Seconds: 30", 1)
	h.TroupeIn(slow, "apply", "-f", "-")
	e2e.WaitPod(t, h, "slow", "runs", e2e.IsReady)
	h.TroupeIn(e2e.RCManifest("late", 0, "troupe-test"), "apply", "-f", "-")

	// These requests are acknowledged before the crash, but their work may not have begun.
	h.Troupe("delete", "pod", "slow", "--wait=false")
	h.Troupe("scale", "rc", "late", "--replicas=2")
	h.Kill()
	run := e2e.Tasks(h)
	for _, p := range before {
		if run[e2e.ContainerID(&p)] == 0 {
			t.Errorf("%s does not run without the agent", p.Name)
		}
	}
	h.Up()

	e2e.CheckUnchanged(t, "the agent was killed", e2e.Identities(before), e2e.Identities(e2e.WaitReady(t, h, "count", 30)))
	for _, p := range e2e.Pods(t, h, "count") {
		if n := p.Status.ContainerStatuses[0].RestartCount; n != 0 {
			t.Errorf("pod %s: %d restarts", p.Name, n)
		}
	}
	e2e.WaitDeleted(t, h, "slow")
	e2e.WaitReady(t, h, "late", 2)
	for _, p := range before {
		numbers := e2e.LogNumbers(t, h.Troupe("logs", p.Name))
		e2e.CheckConsecutive(t, "log of "+p.Name, numbers)
		if len(numbers) == 0 || numbers[0] != 1 {
			t.Errorf("log of %s begins with %v", p.Name, numbers[:min(1, len(numbers))])
		}
	}
}

func TestTheKeeperStartsTheAgentAgain(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{Containerd: lab.StartContainerd(t), Restart: true}, "troupe-test")
	h.TroupeIn(e2e.RCManifest("web", 2, "troupe-test"), "apply", "-f", "-")
	before := e2e.WaitReady(t, h, "web", 2)

	killed := h.PID()
	h.Kill()
	h.Up() // finds the restarted agent at any stage of its startup
	if now := h.PID(); now == killed {
		t.Errorf("process %d was killed and is there", now)
	}
	e2e.CheckUnchanged(t, "the agent was killed", e2e.Identities(before), e2e.Identities(e2e.WaitReady(t, h, "web", 2)))

	// "troupe down" is final, even immediately after a crash.
	h.Kill()
	h.Down("--purge")
	if left := h.Left(); len(left) > 0 {
		t.Errorf("the purge left:\n%s", strings.Join(left, "\n"))
	}
}

// bootID returns the boot ID in the Node's status.
func bootID(t *testing.T, h *lab.Host) string {
	t.Helper()
	n, err := h.Client().CoreV1().Nodes().Get(t.Context(), h.Name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return n.Status.NodeInfo.BootID
}

// After a reboot, the same pods run again with one restart each, and a completed pod stays completed.
func TestTheNodeReboots(t *testing.T) {
	t.Parallel()
	h := e2e.StartWith(t, lab.Options{}, "troupe-test")
	h.TroupeIn(e2e.RCManifest("web", 3, "troupe-test"), "apply", "-f", "-")
	h.TroupeIn(e2e.PodManifest("once", "troupe-test", []string{"exit", "0"}, "restartPolicy: Never"), "apply", "-f", "-")
	before := e2e.WaitReady(t, h, "web", 3)
	e2e.WaitPod(t, h, "once", "has succeeded", e2e.InPhase(corev1.PodSucceeded))
	boot := bootID(t, h)

	h.Reboot()
	h.Up()
	lab.Eventually(t, e2e.Timeout, "the Node reports a new boot ID", func() error {
		if id := bootID(t, h); id == boot {
			return fmt.Errorf("boot id %s", id)
		}
		return nil
	})
	for _, b := range before {
		e2e.WaitPod(t, h, b.Name, "runs again", func(p *corev1.Pod) bool {
			return e2e.IsReady(p) && p.Status.ContainerStatuses[0].RestartCount == 1
		})
	}
	after := e2e.WaitReady(t, h, "web", 3)
	for _, b := range before {
		i := slices.IndexFunc(after, func(p corev1.Pod) bool { return p.Name == b.Name })
		if i < 0 || after[i].UID != b.UID {
			t.Errorf("pod %s, %s, did not come back", b.Name, b.UID)
			continue
		}
		e2e.WaitHTTP(t, h, "http://"+after[i].Status.PodIP+":8080/")
	}
	if p := e2e.Pod(t, h, "once"); p.Status.Phase != corev1.PodSucceeded {
		t.Errorf("the completed pod is %s, want Succeeded", p.Status.Phase)
	}
}
