//go:build integration

package network_test

import (
	"bufio"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// Unlike kube-proxy's default, Troupe balances connections by exact round robin, so the counts must be equal.
func TestConnectionsGoToEachPodInTurn(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	// url is the Service of the Deployment web, whose three pods respond with "host: POD".
	url := e2e.DeployWeb(t, h, 3)
	e2e.WaitRoundRobin(t, h, url, 3) // from now on nothing changes
	perPod := map[string]int{}
	for range 300 {
		host, err := e2e.Backend(h, url)
		if err != nil {
			t.Fatal(err)
		}
		perPod[host]++
	}
	if got := slices.Collect(maps.Values(perPod)); !slices.Equal(got, []int{100, 100, 100}) {
		t.Errorf("300 connections from the node went to %v, want 100 each", perPod)
	}

	// The same from a pod, by the service's name.
	h.TroupeIn(e2e.PodManifest("client", "busybox", []string{"sleep", "1000"}), "apply", "-f", "-")
	e2e.WaitPod(t, h, "client", "is ready", e2e.IsReady)
	out := h.Troupe("exec", "client", "--", "sh", "-c", "for i in $(seq 30); do wget -q -O - http://web/; done")
	perPod = map[string]int{}
	for s := bufio.NewScanner(strings.NewReader(out)); s.Scan(); {
		if host, ok := strings.CutPrefix(s.Text(), "host: "); ok {
			perPod[host]++
		}
	}
	if got := slices.Collect(maps.Values(perPod)); !slices.Equal(got, []int{10, 10, 10}) {
		t.Errorf("30 connections from a pod went to %v, want 10 each", perPod)
	}
}

// Clients keep opening connections to the Service, and StopAndCheck fails if any request has failed. WaitResponses
// waits for that many more responses, so that traffic flows in every phase.
func TestARolloutLosesNothing(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	url := e2e.DeployWeb(t, h, 3)
	traffic := e2e.StartTraffic(t, h, url)
	traffic.WaitResponses(t, 50)
	rollout := func(args ...string) {
		t.Helper()
		h.Troupe(args...)
		h.Troupe("rollout", "status", "deployment", "web", "--timeout=3m")
		traffic.WaitResponses(t, 50)
	}
	rollout("set", "image", "deployment/web", "c=troupe-test:1")
	rollout("rollout", "undo", "deployment", "web")
	rollout("scale", "deployment", "web", "--replicas=6")
	h.Troupe("set", "env", "deployment/web", "ROUND=2") // scaled during this rollout
	rollout("scale", "deployment", "web", "--replicas=2")
	rollout("delete", "pod", e2e.WaitReady(t, h, "web", 2)[0].Name, "--wait=false") // deleting all pods would leave no backend

	// A rollout to a missing image stalls, and removes no ready pod.
	h.Troupe("set", "image", "deployment/web", "c=none.invalid/none:1")
	lab.Eventually(t, e2e.Timeout, "the broken image is seen", func() error {
		if out := h.Troupe("get", "pods", "-l", "app=web"); !strings.Contains(out, "ImagePullBackOff") && !strings.Contains(out, "ErrImagePull") {
			return fmt.Errorf("%s", out)
		}
		return nil
	})
	traffic.WaitResponses(t, 100)
	rollout("rollout", "undo", "deployment", "web")
	traffic.StopAndCheck(t)
}

// The kernel forwards Service traffic, so no request fails when the agent or its actors (its supervised
// components) crash.
func TestForwardingSurvivesFailures(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "troupe-test")
	url := e2e.DeployWeb(t, h, 3)
	traffic := e2e.StartTraffic(t, h, url)
	traffic.WaitResponses(t, 50)
	for _, actor := range []string{
		"control/controllers/services/default.web", "control/controllers/services", "node/proxy/default.web", "node/proxy", "node/resolver",
	} {
		h.Troupe("actors", "restart", actor)
		traffic.WaitResponses(t, 50)
	}
	h.Kill()
	traffic.WaitResponses(t, 50) // with no agent at all
	h.Up()
	h.Troupe("scale", "deployment", "web", "--replicas=4")
	h.Troupe("rollout", "status", "deployment", "web", "--timeout=3m")
	lab.Eventually(t, e2e.Timeout, "the pod created after the agent's restart gets traffic", func() error {
		if perPod := traffic.Responses(); len(perPod) != 4 {
			return fmt.Errorf("%v", perPod)
		}
		return nil
	})
	traffic.StopAndCheck(t)
}
