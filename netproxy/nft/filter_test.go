//go:build integration

package nft_test

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/netproxy/addrtest"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/policyset"
)

var (
	localPods      = []string{"10.64.0.2", "10.64.0.3", "10.64.0.4"}
	udpPorts       = []int32{80, 81, 90}
	bothDirections = []networkingv1.PolicyType{networkingv1.PolicyTypeIngress, networkingv1.PolicyTypeEgress}
)

// policyLab is a lab with network policies. Pods have their IPv4 addresses as names, in either family. A lab
// (forward_test.go) is a node and its pods in network namespaces. otherPod is on another node, so this node does not
// enforce its policies, and outsideIP is an external host. wanted computes the rules, and held is what the kernel has.
type policyLab struct {
	*lab
	*rand.Rand
	filter  *nft.Filter
	wanted  *policyset.Plan
	held    *policyset.Rules
	objects map[api.Key]api.Object
	senders map[string]net.PacketConn
	arrived chan string
}

func newPolicyLab(t testing.TB, f addrtest.Family) *policyLab {
	p := &policyLab{
		lab: newLabOf(t, f, localPods...), Rand: rand.New(rand.NewPCG(1, 0)), wanted: policyset.NewPlan(),
		objects: map[api.Key]api.Object{}, senders: map[string]net.PacketConn{}, arrived: make(chan string, 1000),
	}
	p.filter, p.wanted.Family = nft.NewFilterOf(int(p.host), f.Family()), f.Family()
	p.listenUDP(p.others, otherPod)
	p.listenUDP(p.outside, outsideIP)
	p.put(p.namespace("a"), p.namespace("b"), p.pod(otherPod))
	for _, ip := range localPods {
		p.listenUDP(p.pods[ip], ip)
		pod := p.pod(ip)
		p.wanted.Arrive(pod, f.Addr(netip.MustParseAddr(ip)))
		p.put(pod)
	}
	return p
}

// listenUDP opens UDP sockets at an address, which report the datagrams that they receive to p.arrived.
func (p *policyLab) listenUDP(ns netns.NsHandle, ip string) {
	inNamespace(p.t, ns, func() {
		for _, port := range append(udpPorts, 0) {
			c, err := net.ListenPacket(p.network("udp4"), p.family.Text(fmt.Sprint(ip, ":", port)))
			if err != nil {
				p.t.Error(err)
				return
			}
			p.t.Cleanup(func() { c.Close() })
			p.senders[ip] = c
			go func() {
				for text := make([]byte, 100); ; {
					n, _, err := c.ReadFrom(text)
					if err != nil {
						return
					}
					p.arrived <- string(text[:n])
				}
			}()
		}
	})
}

func (p *policyLab) put(all ...api.Object) {
	for _, o := range all {
		p.objects[api.KeyOf(o)] = o
		p.wanted.See(api.KeyOf(o), p.translated(o))
	}
}

// translated returns o with the ipBlocks of a policy moved to the lab's family, or out of it.
func (p *policyLab) translated(o api.Object) api.Object {
	np, ok := o.(*networkingv1.NetworkPolicy)
	if !ok || p.family == addrtest.IPv4 {
		return o
	}
	np = np.DeepCopy()
	var peers []networkingv1.NetworkPolicyPeer
	for _, r := range np.Spec.Ingress {
		peers = append(peers, r.From...)
	}
	for _, r := range np.Spec.Egress {
		peers = append(peers, r.To...)
	}
	for _, peer := range peers {
		if b := peer.IPBlock; b != nil {
			b.CIDR = cmp.Or(map[string]string{"0.0.0.0/0": "::/0", "::/0": "0.0.0.0/0"}[b.CIDR], p.family.Text(b.CIDR))
			for i := range b.Except {
				b.Except[i] = p.family.Text(b.Except[i])
			}
		}
	}
	return np
}

// write brings the kernel's filter up to date with the stored objects.
func (p *policyLab) write() {
	p.t.Helper()
	if err := p.filter.Change(p.t.Context(), p.held, p.wanted.Rules()); err != nil {
		p.t.Fatal(err)
	}
	p.held = p.wanted.Rules()
}

func (p *policyLab) send(step int, from, to string, port int32) string {
	text := fmt.Sprintf("step %d: %s to %s:%d", step, from, to, port)
	if _, err := p.senders[from].WriteTo([]byte(text), &net.UDPAddr{IP: net.ParseIP(p.family.Text(to)), Port: int(port)}); err != nil {
		p.t.Fatal(err)
	}
	return text
}

// expect waits for the given datagrams. Any other datagram fails the test, in this call or the next.
func (p *policyLab) expect(want ...string) {
	p.t.Helper()
	for late := time.After(testTimeout); len(want) > 0; {
		select {
		case got := <-p.arrived:
			i := slices.Index(want, got)
			if i < 0 {
				p.t.Fatalf("%s arrived, want it dropped\n%s", got, p.listed())
			}
			want = slices.Delete(want, i, i+1)
		case <-late:
			p.t.Fatalf("%q did not arrive\n%s", want, p.listed())
		}
	}
}

func (p *policyLab) listed() string {
	out, err := runIn(p.host, "nft", "list", "ruleset")
	if err != nil {
		p.t.Errorf("list the ruleset: %v: %s", err, out)
	}
	return string(out)
}

// This test changes random policies and labels, and sends between all pairs of addresses after each
// change.
func TestFilterMatchesPolicySemantics(t *testing.T) { addrtest.Run(t, filterMatchesPolicySemantics) }

func filterMatchesPolicySemantics(t *testing.T, f addrtest.Family) {
	p := newPolicyLab(t, f)
	all := append(slices.Clone(localPods), otherPod, outsideIP)
	verdicts := map[bool]int{}
	for step := range 300 {
		o := oneOf[api.Object](p, p.policy(), p.policy(), p.pod(all[p.IntN(4)]), p.namespace(oneOf(p, "a", "b")))
		if key := api.KeyOf(o); p.IntN(3) == 0 && (key.Resource == api.NetworkPolicies || key.Name == otherPod) {
			delete(p.objects, key)
			p.wanted.See(key, nil)
		} else {
			p.put(o)
		}
		if step%50 == 49 { // as after a restart
			p.listed()
			p.held = nil
		}
		p.write()
		var want []string
		for _, from := range all {
			for _, to := range all {
				for _, port := range udpPorts {
					passes := from == to || p.allows(networkingv1.PolicyTypeEgress, from, to, to, port) && p.allows(networkingv1.PolicyTypeIngress, to, from, to, port)
					if text := p.send(step, from, to, port); passes {
						want = append(want, text)
					}
					verdicts[passes]++
				}
			}
		}
		p.expect(want...)
	}
	if verdicts[false] < verdicts[true]/10 {
		t.Errorf("the random policies deny too few packets for a useful test: %v", verdicts)
	}
}

// A deny-all policy spares established connections, the pod's node, the pod itself through a Service, and ICMP errors.
// The pod cannot evade it with another source address.
func TestTrafficExemptFromPolicies(t *testing.T) { addrtest.Run(t, trafficExemptFromPolicies) }

// The policy covers the namespace a, and the third pod is in b. The policy's name has the maximum length.
func trafficExemptFromPolicies(t *testing.T, f addrtest.Family) {
	p := newPolicyLab(t, f)
	isolated, unrestricted := localPods[0], localPods[2]
	p.servePods()
	p.setService("self", withFrontend(serviceIP, 80), isolated)
	c, err := p.dial(p.pods[unrestricted], "tcp4", isolated+":8080")
	if err != nil {
		t.Fatal(err)
	}
	deny := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: strings.Repeat("n", 253)}, Spec: networkingv1.NetworkPolicySpec{PolicyTypes: bothDirections}}
	p.put(deny)
	p.write()
	fmt.Fprint(c, "still!")
	if err := c.SetDeadline(time.Now().Add(testTimeout)); err != nil {
		t.Fatal(err)
	}
	if _, err := bufio.NewReader(c).ReadString('!'); err != nil {
		t.Errorf("an established connection broke: %v", err)
	}
	p.connect(p.host, isolated+":8080")
	p.connect(p.pods[isolated], serviceIP+":80")

	const borrowed = "10.64.0.77"
	p.sh(p.host, "nft delete table ip troupe") // it checks source addresses too
	p.sh(p.pods[isolated], "ip addr add %s/32 dev lo", borrowed)
	p.listenUDP(p.pods[isolated], borrowed)
	p.send(0, borrowed, unrestricted, 80)
	p.expect(p.send(0, otherPod, unrestricted, 80))

	deny.Spec.PolicyTypes = bothDirections[:1]
	p.put(deny)
	p.write()
	if c, err = p.dial(p.pods[isolated], "udp4", unrestricted+":9"); err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(c, "to a closed port")
	if err := c.SetDeadline(time.Now().Add(testTimeout)); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("the ICMP error did not reach the isolated pod: %v", err)
	}

	p.wanted.See(api.KeyOf(deny), nil)
	p.write()
	if p.expect(p.send(1, isolated, unrestricted, 80)); strings.Contains(p.listed(), "troupe-policies") {
		t.Error("the table outlasts the last policy")
	}
}

// allows is a reference implementation of the documented NetworkPolicy semantics.
func (p *policyLab) allows(direction networkingv1.PolicyType, own, other, receiver string, port int32) bool {
	isolated := false
	for _, o := range p.objects {
		np, ok := o.(*networkingv1.NetworkPolicy)
		if !ok || !slices.Contains(localPods, own) || np.Namespace != namespaceOf(own) || !matches(&np.Spec.PodSelector, p.podAt(own)) || !slices.Contains(np.Spec.PolicyTypes, direction) {
			continue
		}
		isolated = true
		rules := np.Spec.Ingress
		if direction == networkingv1.PolicyTypeEgress {
			rules = nil
			for _, r := range np.Spec.Egress {
				rules = append(rules, networkingv1.NetworkPolicyIngressRule{From: r.To, Ports: r.Ports})
			}
		}
		for _, r := range rules {
			if (r.From == nil || slices.ContainsFunc(r.From, func(peer networkingv1.NetworkPolicyPeer) bool { return p.peerMatches(peer, np.Namespace, other) })) &&
				(r.Ports == nil || slices.ContainsFunc(r.Ports, func(to networkingv1.NetworkPolicyPort) bool { return portMatches(to, p.podAt(receiver), port) })) {
				return true
			}
		}
	}
	return !isolated
}

func (p *policyLab) peerMatches(peer networkingv1.NetworkPolicyPeer, namespace, ip string) bool {
	if b := peer.IPBlock; b != nil {
		has := func(cidr string) bool { return netip.MustParsePrefix(cidr).Contains(netip.MustParseAddr(ip)) }
		return has(b.CIDR) && !slices.ContainsFunc(b.Except, has)
	}
	pod := p.podAt(ip)
	return pod != nil && matches(peer.PodSelector, pod) && (peer.NamespaceSelector != nil || pod.Namespace == namespace) &&
		matches(peer.NamespaceSelector, p.objects[api.Key{Resource: "namespaces", Name: pod.Namespace}])
}

func portMatches(to networkingv1.NetworkPolicyPort, receiver *corev1.Pod, port int32) bool {
	switch {
	case *to.Protocol != corev1.ProtocolUDP:
		return false
	case to.Port == nil:
		return true
	case to.Port.Type == intstr.String:
		return receiver != nil && receiver.Spec.Containers[0].Ports[0].ContainerPort == port
	}
	return port == to.Port.IntVal || to.EndPort != nil && port > to.Port.IntVal && port <= *to.EndPort
}

func matches(s *metav1.LabelSelector, o api.Object) bool {
	return s == nil || labels.SelectorFromSet(s.MatchLabels).Matches(labels.Set(o.GetLabels()))
}

func (p *policyLab) podAt(ip string) *corev1.Pod {
	pod, _ := p.objects[api.Key{Resource: "pods", Namespace: namespaceOf(ip), Name: ip}].(*corev1.Pod)
	return pod
}

func namespaceOf(ip string) string {
	if ip == localPods[2] {
		return "b"
	}
	return "a"
}

// Random objects.

func oneOf[T any](p *policyLab, all ...T) T { return all[p.IntN(len(all))] }

func few[T any](p *policyLab, one func() T) (all []T) {
	for range p.IntN(3) {
		all = append(all, one())
	}
	return all
}

func (p *policyLab) labels() map[string]string { return map[string]string{"l": oneOf(p, "x", "y")} }

func (p *policyLab) selector() *metav1.LabelSelector {
	return &metav1.LabelSelector{MatchLabels: oneOf(p, nil, p.labels())}
}

func (p *policyLab) namespace(name string) *corev1.Namespace {
	return &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: p.labels()}}
}

func (p *policyLab) pod(ip string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespaceOf(ip), Name: ip, UID: types.UID(ip), Labels: p.labels()},
		Spec: corev1.PodSpec{Containers: []corev1.Container{{
			Ports: []corev1.ContainerPort{{Name: "named", Protocol: corev1.ProtocolUDP, ContainerPort: udpPorts[ip[len(ip)-1]%3]}},
		}}},
		Status: corev1.PodStatus{PodIP: ip, PodIPs: []corev1.PodIP{{IP: ip}, {IP: addrtest.IPv6.Text(ip)}}},
	}
}

func (p *policyLab) peer() networkingv1.NetworkPolicyPeer {
	except := few(p, func() string { return oneOf(p, "10.64.0.2/31", "10.64.0.3/32", "10.64.0.0/24", "10.64.1.0/24") })
	return oneOf(p, []networkingv1.NetworkPolicyPeer{
		{PodSelector: p.selector()},
		{NamespaceSelector: p.selector(), PodSelector: oneOf(p, nil, p.selector())},
		{IPBlock: &networkingv1.IPBlock{CIDR: oneOf(p, "0.0.0.0/0", "10.64.0.0/23", "::/0"), Except: except}},
	}...)
}

func (p *policyLab) port() networkingv1.NetworkPolicyPort {
	port := oneOf(p, []networkingv1.NetworkPolicyPort{
		{}, {Port: new(intstr.FromString("named"))}, {Port: new(intstr.FromInt32(oneOf(p, udpPorts...))), EndPort: oneOf(p, nil, new(int32(300)))},
	}...)
	port.Protocol = new(oneOf(p, corev1.ProtocolUDP, corev1.ProtocolUDP, corev1.ProtocolTCP))
	return port
}

func (p *policyLab) policy() *networkingv1.NetworkPolicy {
	return &networkingv1.NetworkPolicy{
		ObjectMeta: metav1.ObjectMeta{Namespace: oneOf(p, "a", "b"), Name: oneOf(p, "one", "two")},
		Spec: networkingv1.NetworkPolicySpec{
			PodSelector: *p.selector(), PolicyTypes: oneOf(p, bothDirections, bothDirections[:1], bothDirections[1:]),
			Ingress: few(p, func() networkingv1.NetworkPolicyIngressRule {
				return networkingv1.NetworkPolicyIngressRule{From: few(p, p.peer), Ports: few(p, p.port)}
			}),
			Egress: few(p, func() networkingv1.NetworkPolicyEgressRule {
				return networkingv1.NetworkPolicyEgressRule{To: few(p, p.peer), Ports: few(p, p.port)}
			}),
		},
	}
}
