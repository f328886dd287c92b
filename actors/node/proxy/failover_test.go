package proxy_test

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/nodecheck"
)

// fakeConnections has connections to one backend. A probe takes two seconds.
type fakeConnections struct {
	mu         sync.Mutex
	backend    netip.AddrPort
	responding string // the only address that responds
	failures   int    // how often End still fails
	listErrors int    // how often Backends still fails
	ended      bool
	emptyEnds  int // calls of End without a backend
	lists      int
	probes     int  // of the backend
	noAbort    bool // the kernel cannot abort the host's sockets
}

func (c *fakeConnections) Backends() ([]netip.AddrPort, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lists++
	if c.listErrors > 0 {
		c.listErrors--
		return nil, errors.New("no buffer space")
	}
	if c.ended && !c.noAbort {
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
		if target == c.backend {
			c.probes++
		}
	}
	return silent
}

func (c *fakeConnections) End(backends []netip.AddrPort) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(backends) == 0 {
		c.emptyEnds++
	}
	if c.failures > 0 {
		c.failures--
		return errors.New("no buffer space")
	}
	c.ended = slices.Contains(backends, c.backend)
	if c.noAbort {
		return syscall.EOPNOTSUPP
	}
	return nil
}

func (c *fakeConnections) observed() (ended bool, lists, probes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ended, c.lists, c.probes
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
	s.Endpoints[0].TargetRef = &corev1.ObjectReference{UID: "db"}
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
	cutOff := func(w *world) {
		w.put(peerNode(corev1.Taint{Key: string(nodecheck.PodNetwork), Effect: corev1.TaintEffectNoSchedule}))
	}
	restore := func(w *world) { w.put(peerNode()) }
	deleteNode := func(w *world) { w.remove(peerNode()) }
	deletePod := func(w *world) { w.objects.put(slice(1), true) }
	evict := func(w *world) { w.put(terminating(peerSlice(1, pod, 8080))) }
	addDaemon := func(w *world) { w.put(peerSlice(2, host, 9100)) }
	reuseAddress := func(w *world) { w.put(peerSlice(2, pod, 9100)) }
	respond := func(address string) func(*world) {
		return func(w *world) {
			c := w.config.Connections.(*fakeConnections)
			c.mu.Lock()
			defer c.mu.Unlock()
			c.responding = address
		}
	}
	die := respond("")
	afterProbe := func(w *world) { w.Advance(3 * time.Second) }
	list := func(n int, address, node string, ready bool) func(*world) {
		return func(w *world) {
			s := peerSlice(n, address, 8080)
			s.Endpoints[0].NodeName = &node
			s.Endpoints[0].Conditions.Ready = &ready
			w.put(s)
		}
	}
	addNode := func(name, cidr string) func(*world) {
		return func(w *world) {
			w.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.NodeSpec{PodCIDR: cidr, PodCIDRs: []string{cidr}}})
		}
	}
	clone := func(w *world) {
		node := peerNode()
		node.Status.Addresses[0].Address = "192.0.2.3"
		w.put(node)
	}
	const gateway = "10.64.1.1"
	move := list(1, "10.70.0.6", "n2", true)
	failOver := steps{start, lose, wait, deletePod}
	for name, c := range map[string]struct {
		endpoint   string
		backend    string // default: the endpoint
		responding string
		cni        bool
		noAbort    bool
		failures   int
		listErrors int
		steps      steps
		ended      bool
	}{
		"a deleted pod":                  {endpoint: pod, steps: failOver, ended: true},
		"deleted on a cut-off node":      {endpoint: pod, steps: steps{start, cutOff, wait, deletePod}, ended: true},
		"stopped just before the repair": {endpoint: pod, responding: gateway, steps: steps{start, cutOff, wait, deletePod, wait, restore}, ended: true},
		"fenced just before the repair":  {endpoint: pod, steps: steps{start, lose, wait, deletePod, respond(gateway), afterProbe, restore}, ended: true},
		"fenced, with a late removal":    {endpoint: pod, steps: steps{start, lose, wait, deletePod, respond(gateway), afterProbe, respond(pod), restore, afterProbe, die}, ended: true},
		"IPv6":                           {endpoint: "fd00:0:0:1::5", steps: failOver, ended: true},
		"an undeclared port":             {endpoint: pod, backend: pod + ":5432", steps: failOver, ended: true},
		"a terminating pod":              {endpoint: pod, steps: steps{start, lose, wait, evict}, ended: true},
		"evicted before the taint":       {endpoint: pod, steps: steps{start, evict, wait, lose}, ended: true},
		"a return during the probe":      {endpoint: pod, steps: steps{start, lose, deletePod, untilProbing, restore}, ended: true},
		"moved before the return":        {endpoint: pluginPod, cni: true, responding: host, steps: steps{start, lose, wait, move, wait, restore}, ended: true},
		"replaced after the return":      {endpoint: pod, responding: gateway, steps: steps{start, lose, wait, restore, wait, deletePod}, ended: true},
		"a reboot without a taint":       {endpoint: pluginPod, cni: true, responding: host, steps: steps{start, move}, ended: true},
		"briefly without an address":     {endpoint: pluginPod, cni: true, responding: host, steps: steps{start, deletePod, wait, move}, ended: true},
		"hostNetwork on a clone":         {endpoint: host, steps: steps{start, lose, wait, clone, wait, list(1, "192.0.2.3", "n2", true)}, ended: true},
		"listed for the wrong node":      {endpoint: pod, steps: steps{start, addNode("n3", "10.64.2.0/24"), lose, deletePod, list(2, pod, "n3", true)}, ended: true},
		"a node that dies later":         {endpoint: pod, responding: gateway, steps: steps{start, lose, deletePod, wait, die}, ended: true},
		"a kernel that cannot abort":     {endpoint: pod, noAbort: true, steps: failOver, ended: true},
		"a deleted Node":                 {endpoint: pod, steps: steps{start, deleteNode, wait, deletePod}, ended: true},
		"hostNetwork beside a DaemonSet": {endpoint: host, steps: steps{start, addDaemon, lose, deletePod}, ended: true},
		"a plugin's address":             {endpoint: pluginPod, cni: true, steps: failOver, ended: true},
		"a pod that dies later":          {endpoint: pod, responding: pod, steps: steps{start, lose, deletePod, wait, die}, ended: true},
		"after errors":                   {endpoint: pod, failures: 2, steps: failOver, ended: true},
		"after errors of the list":       {endpoint: pod, listErrors: 2, steps: failOver, ended: true},

		"a pod that stays":             {endpoint: pod, steps: steps{start, lose}},
		"staying on a cut-off node":    {endpoint: pod, steps: steps{start, cutOff}},
		"a reachable node":             {endpoint: pod, steps: steps{start, deletePod}},
		"a pod that responds":          {endpoint: pod, responding: pod, steps: failOver},
		"behind a policy":              {endpoint: pod, responding: "10.64.1.1", steps: failOver},
		"behind a plugin's policy":     {endpoint: pluginPod, cni: true, responding: host, steps: failOver},
		"a plugin ignores the CIDR":    {endpoint: pluginPod, cni: true, backend: pod + ":8080", steps: failOver},
		"draining after the return":    {endpoint: pod, steps: steps{start, lose, evict, untilProbing, restore}},
		"after a slow agent's restart": {endpoint: pod, responding: gateway, steps: steps{start, lose, deletePod, wait, restore}},
		"deselected before the taint":  {endpoint: pod, steps: steps{start, deletePod, wait, lose}},
		"deselected after recovery":    {endpoint: pod, steps: steps{start, lose, wait, restore, list(1, pod, "n2", true), deletePod}},
		"a pod without a Service":      {endpoint: pod, backend: "10.64.1.6:8080", steps: failOver},
		"an address of another node":   {endpoint: "10.64.2.5", steps: failOver},
		"a deleted Node's CIDR":        {endpoint: pod, steps: steps{start, deleteNode, deletePod, addNode("n3", "10.64.1.0/24"), list(2, pod, "n3", true)}},
		"an address in use":            {endpoint: pod, steps: steps{start, reuseAddress, lose, deletePod}},
		"another node's pod":           {endpoint: pod, backend: "10.64.2.5:8080", steps: failOver},
		"the host's SSH server":        {endpoint: host, backend: host + ":22", steps: failOver},
		"the agent's mesh address":     {endpoint: pod, backend: "10.64.1.1:7420", steps: failOver},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, nil, func(w *world) {
				connections := &fakeConnections{
					backend: netip.AddrPortFrom(netip.MustParseAddr(c.endpoint), 8080), responding: c.responding,
					failures: c.failures, listErrors: c.listErrors, noAbort: c.noAbort,
				}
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
				ended, before, _ := connections.observed()
				if ended != c.ended {
					t.Errorf("the connections were ended: %v, want %v", ended, c.ended)
				}
				w.put(slice(3, 1))
				wait(w)
				_, after, probes := connections.observed()
				if after-before > 2 {
					t.Errorf("the connections were listed %d times in the second minute, want at most 2", after-before)
				}
				if connections.emptyEnds > 0 {
					t.Errorf("End was called %d times without a backend", connections.emptyEnds)
				}
				if c.responding == gateway && probes > 2 {
					t.Errorf("the app was probed %d times, want no repetition while its node responds", probes)
				}
				if c.responding == "" && after != before {
					t.Errorf("the connections were listed %d more times, want no polling while none can be ended", after-before)
				}
			})
		})
	}
}
