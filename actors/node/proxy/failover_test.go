package proxy_test

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
)

// fakeConnections has connections to one backend. A probe takes two seconds.
type fakeConnections struct {
	mu         sync.Mutex
	backend    netip.AddrPort
	responding string // the only address that responds
	failures   int    // how often End still fails
	ended      bool
	lists      int
}

func (c *fakeConnections) Backends() ([]netip.AddrPort, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lists++
	if c.ended {
		return nil, nil
	}
	return []netip.AddrPort{c.backend}, nil
}

func (c *fakeConnections) Silent(ctx context.Context, targets []netip.AddrPort) map[netip.AddrPort]bool {
	select {
	case <-ctx.Done():
	case <-time.After(2 * time.Second):
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	silent := map[netip.AddrPort]bool{}
	for _, target := range targets {
		silent[target] = target.Addr().String() != c.responding
	}
	return silent
}

func (c *fakeConnections) End(backends []netip.AddrPort) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failures > 0 {
		c.failures--
		return errors.New("no buffer space")
	}
	c.ended = slices.Contains(backends, c.backend)
	return nil
}

func (c *fakeConnections) observed() (ended bool, lists int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ended, c.lists
}

// peerNode returns the Node n2 as a worker node receives it: without conditions.
func peerNode(taints ...corev1.Taint) *corev1.Node {
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "n2", Annotations: map[string]string{api.AddressAnnotation: "192.0.2.2:7420"}},
		Spec:       corev1.NodeSpec{PodCIDR: "10.64.1.0/24", PodCIDRs: []string{"10.64.1.0/24", "fd00:0:0:1::/64"}, Taints: taints},
		Status:     corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.2"}}},
	}
}

// peerSlice returns an EndpointSlice of Service n with one endpoint on n2 that is not ready.
func peerSlice(n int, address string, port int32) *discoveryv1.EndpointSlice {
	s := slice(n)
	s.Ports[0].Port = &port
	s.Endpoints = []discoveryv1.Endpoint{{Addresses: []string{address}, NodeName: new("n2"), Conditions: discoveryv1.EndpointConditions{Ready: new(false)}}}
	return s
}

func TestConnectionsEndOnlyIfTheirPodIsGivenUpAndSilent(t *testing.T) {
	const pod, host, pluginPod = "10.64.1.5", "192.0.2.2", "10.70.0.5"
	type steps []func(*world)
	start := func(w *world) { w.Start() }
	wait := func(w *world) { w.Advance(time.Minute) }
	untilProbing := func(w *world) { w.Advance(time.Second) }
	lose := func(w *world) {
		w.objects.put(peerNode(corev1.Taint{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoSchedule}), true)
	}
	restore := func(w *world) { w.put(peerNode()) }
	deleteNode := func(w *world) { w.remove(peerNode()) }
	deletePod := func(w *world) { w.objects.put(slice(1), true) }
	evict := func(w *world) { w.put(terminating(peerSlice(1, pod, 8080))) }
	addDaemon := func(w *world) { w.put(peerSlice(2, host, 9100)) }
	reuseAddress := func(w *world) { w.put(peerSlice(2, pod, 9100)) }
	die := func(w *world) {
		c := w.config.Connections.(*fakeConnections)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.responding = ""
	}
	failOver := steps{start, lose, wait, deletePod}
	for name, c := range map[string]struct {
		endpoint   string
		backend    string // default: the endpoint
		responding string
		cni        bool
		failures   int
		steps      steps
		ended      bool
	}{
		"a deleted pod":                   {endpoint: pod, steps: failOver, ended: true},
		"IPv6":                            {endpoint: "fd00:0:0:1::5", steps: failOver, ended: true},
		"an undeclared port":              {endpoint: pod, backend: pod + ":5432", steps: failOver, ended: true},
		"a terminating pod":               {endpoint: pod, steps: steps{start, lose, wait, evict}, ended: true},
		"deleted before the taint":        {endpoint: pod, steps: steps{start, deletePod, wait, lose}, ended: true},
		"deleted before the agent starts": {endpoint: pod, steps: steps{lose, deletePod, start}, ended: true},
		"a deleted Node":                  {endpoint: pod, steps: steps{start, deleteNode, wait, deletePod}, ended: true},
		"hostNetwork beside a DaemonSet":  {endpoint: host, steps: steps{start, addDaemon, lose, deletePod}, ended: true},
		"a plugin's address":              {endpoint: pluginPod, cni: true, steps: failOver, ended: true},
		"a pod that dies later":           {endpoint: pod, responding: pod, steps: steps{start, lose, deletePod, wait, die}, ended: true},
		"after errors":                    {endpoint: pod, failures: 2, steps: failOver, ended: true},

		"a pod that stays":          {endpoint: pod, steps: steps{start, lose}},
		"a reachable node":          {endpoint: pod, steps: steps{start, deletePod}},
		"a pod that responds":       {endpoint: pod, responding: pod, steps: failOver},
		"behind a policy":           {endpoint: pod, responding: "10.64.1.1", steps: failOver},
		"behind a plugin's policy":  {endpoint: pluginPod, cni: true, responding: host, steps: failOver},
		"a plugin ignores the CIDR": {endpoint: pluginPod, cni: true, backend: pod + ":8080", steps: failOver},
		"a node that returns":       {endpoint: pod, steps: steps{start, lose, deletePod, untilProbing, restore}},
		"an address in use":         {endpoint: pod, steps: steps{start, reuseAddress, lose, deletePod}},
		"another node's pod":        {endpoint: pod, backend: "10.64.2.5:8080", steps: failOver},
		"the host's SSH server":     {endpoint: host, backend: host + ":22", steps: failOver},
		"the agent's mesh address":  {endpoint: pod, backend: "10.64.1.1:7420", steps: failOver},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, nil, func(w *world) {
				connections := &fakeConnections{backend: netip.AddrPortFrom(netip.MustParseAddr(c.endpoint), 8080), responding: c.responding, failures: c.failures}
				if c.backend != "" {
					connections.backend = netip.MustParseAddrPort(c.backend)
				}
				w.config.Connections = connections
				w.config.Env.CNI = c.cni
				for _, o := range []api.Object{peerNode(), service(1), peerSlice(1, c.endpoint, 8080)} {
					w.objects.put(o, true)
				}
				for _, step := range c.steps {
					step(w)
				}
				wait(w)
				ended, before := connections.observed()
				if ended != c.ended {
					t.Errorf("the connections were ended: %v, want %v", ended, c.ended)
				}
				w.put(slice(3, 1))
				wait(w)
				if _, after := connections.observed(); c.responding == "" && after != before {
					t.Errorf("the connections were listed %d more times, want no polling while none can be ended", after-before)
				}
			})
		})
	}
}
