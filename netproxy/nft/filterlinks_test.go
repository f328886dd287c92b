//go:build integration

package nft_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/nft"
	"github.com/troupe-sh/troupe/netproxy/podlink"
	"github.com/troupe-sh/troupe/netproxy/policyset"
)

// The pods of a pluginLab, by the last byte of their addresses. Only friend can talk to guarded.
const (
	stranger = 2
	guarded  = 3
	friend   = 4
)

// pluginLab is a node whose dual-stack pods are connected as the CNI plugins bridge or ptp connect them.
type pluginLab struct {
	*lab
	ns      map[int]netns.NsHandle
	sockets map[int]net.PacketConn
}

// newPluginLab uses a bridge if bridged is set, and otherwise routed veth pairs. Pod n has the addresses 10.64.0.n and
// fd64::n, and listens on UDP port 80.
func newPluginLab(t *testing.T, bridged bool) *pluginLab {
	l := &pluginLab{&lab{t: t}, map[int]netns.NsHandle{}, map[int]net.PacketConn{}}
	const noDAD = "echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad"
	l.host = l.newNS()
	l.sh(l.host, noDAD+`
		echo 1 >/proc/sys/net/ipv4/ip_forward; echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
		for c in all default; do echo 0 >/proc/sys/net/ipv4/conf/$c/rp_filter; done`)
	l.filterBridges()
	if bridged {
		l.sh(l.host, "ip link add cni0 address 02:00:00:00:00:01 up type bridge; ip addr add 10.64.0.1/24 dev cni0; ip addr add fd64::1/64 dev cni0 nodad")
	}
	for _, n := range []int{stranger, guarded, friend} {
		ns := l.newNS()
		l.sh(ns, noDAD)
		l.join(ns, fmt.Sprint("veth", n))
		if bridged {
			l.sh(l.host, "ip link set veth%d master cni0", n)
			l.sh(ns, "ip addr add 10.64.0.%d/24 dev eth0; ip addr add fd64::%[1]d/64 dev eth0 nodad; ip addr add fe80::%[1]d/64 dev eth0 nodad", n)
		} else {
			l.sh(l.host, "ip addr add 10.64.0.1 peer 10.64.0.%d dev veth%[1]d; ip addr add fd64::1 dev veth%[1]d nodad; ip route add fd64::%[1]d dev veth%[1]d", n)
			l.sh(ns, `ip addr add 10.64.0.%d dev eth0; ip route add default via 10.64.0.1 dev eth0 onlink
				ip addr add fd64::%[1]d dev eth0 nodad; ip route add fd64::1 dev eth0; ip route add default via fd64::1`, n)
		}
		l.ns[n] = ns
		inNamespace(t, ns, func() {
			c, err := net.ListenPacket("udp", ":80")
			if err != nil {
				t.Error(err)
				return
			}
			t.Cleanup(func() { c.Close() })
			l.sockets[n] = c
		})
	}
	return l
}

// inspect finds the host's link to pod n, as the agent does after a CNI plugin has created it.
func (l *pluginLab) inspect(n int, dualStack bool) (link policyset.Link, err error) {
	addrs := [2]netip.Addr{netip.MustParseAddr(fmt.Sprint("10.64.0.", n))}
	if dualStack {
		addrs[clusternet.IPv6] = netip.MustParseAddr(fmt.Sprint("fd64::", n))
	}
	path := func(string) string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), int(l.ns[n])) }
	inNamespace(l.t, l.host, func() { link, err = podlink.Inspector{Namespace: path}.Inspect(l.t.Context(), "", addrs) })
	return link, err
}

// enforce writes the rules of a policy that lets guarded talk only to friend.
func (l *pluginLab) enforce(dualStack bool) {
	peers := []networkingv1.NetworkPolicyPeer{{PodSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"n": fmt.Sprint(friend)}}}}
	np := &networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "guard"}, Spec: networkingv1.NetworkPolicySpec{
		PodSelector: metav1.LabelSelector{MatchLabels: map[string]string{"n": fmt.Sprint(guarded)}}, PolicyTypes: bothDirections,
		Ingress: []networkingv1.NetworkPolicyIngressRule{{From: peers}}, Egress: []networkingv1.NetworkPolicyEgressRule{{To: peers}},
	}}
	var links []policyset.Link
	for _, f := range []clusternet.Family{clusternet.IPv4, clusternet.IPv6} {
		if f == clusternet.IPv6 && !dualStack {
			break
		}
		plan := policyset.NewPlan()
		plan.Family = f
		plan.See(api.KeyOf(np), np)
		var found []policyset.Link
		for n := range l.ns {
			link, err := l.inspect(n, dualStack)
			if err != nil {
				l.t.Fatal(err)
			}
			if !dualStack {
				// The plugin has given the pod an IPv6 address that the IPv4 cluster does not know.
				link.Unlisted6 = netip.MustParseAddr(fmt.Sprint("fd64::", n))
			}
			found = append(found, link)
			plan.Arrive(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "a", UID: types.UID(link.Name), Labels: map[string]string{"n": fmt.Sprint(n)}}}, link.Addrs[f])
		}
		if err := nft.NewFilterOf(int(l.host), f).Change(l.t.Context(), nil, plan.Rules()); err != nil {
			l.t.Fatal(err)
		}
		for _, link := range found {
			if f == clusternet.IPv4 {
				links = append(links, link.Bind(plan.Rules()))
			}
		}
	}
	if err := nft.NewLinks(int(l.host)).Bind(l.t.Context(), links); err != nil {
		l.t.Fatal(err)
	}
}

// datagram is a packet to port 80. Its source can be any address.
type datagram struct {
	name                string
	from, to            int
	source, destination string
	tagged              bool // with the VLAN ID 0, which receivers ignore
}

func (l *pluginLab) send(d datagram, text string) {
	inNamespace(l.t, l.ns[d.from], func() {
		eth0, err := net.InterfaceByName("eth0")
		if err == nil {
			err = d.send(eth0.Index, text)
		}
		if err != nil {
			l.t.Errorf("%s: %v", d.name, err)
		}
	})
}

func (d datagram) send(link int, text string) error {
	source, destination := netip.MustParseAddr(d.source), netip.MustParseAddr(d.destination)
	domain, kind, packet := unix.AF_INET6, unix.SOCK_DGRAM, []byte(text)
	var from, to unix.Sockaddr = &unix.SockaddrInet6{Addr: source.As16(), ZoneId: uint32(link)}, &unix.SockaddrInet6{Addr: destination.As16(), Port: 80, ZoneId: uint32(link)}
	if source.Is4() {
		domain, from, to = unix.AF_INET, &unix.SockaddrInet4{Addr: source.As4()}, &unix.SockaddrInet4{Addr: destination.As4(), Port: 80}
	}
	if d.tagged {
		domain, kind, packet, to = unix.AF_PACKET, unix.SOCK_RAW, taggedFrame(source, destination, text), &unix.SockaddrLinklayer{Ifindex: link}
	}
	fd, err := unix.Socket(domain, kind, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if !d.tagged {
		err = errors.Join(unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_TRANSPARENT, 1), unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BROADCAST, 1), unix.Bind(fd, from))
	}
	return errors.Join(err, unix.Sendto(fd, packet, 0, to))
}

// taggedFrame returns a broadcast Ethernet frame with an 802.1Q tag for VLAN 0, which holds a datagram to port 80.
func taggedFrame(source, destination netip.Addr, text string) []byte {
	ethernet := slices.Concat(slices.Repeat([]byte{0xff}, 6), []byte{2, 0, 0, 0, 0, 9, 0x81, 0, 0, 0, 8, 0})
	return append(ethernet, udpPacket(source, destination, 99, 80, text)...)
}

// udpPacket returns an IPv4 packet with a UDP datagram. from and to are the ports.
func udpPacket(source, destination netip.Addr, from, to byte, text string) []byte {
	ip := slices.Concat([]byte{0x45, 0, 0, byte(28 + len(text)), 0, 0, 0, 0, 64, unix.IPPROTO_UDP, 0, 0}, source.AsSlice(), destination.AsSlice())
	var sum uint32
	for word := range slices.Chunk(ip, 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
	}
	binary.BigEndian.PutUint16(ip[10:], ^uint16(sum+sum>>16))
	return slices.Concat(ip, []byte{0, from, 0, to, 0, byte(8 + len(text)), 0, 0}, []byte(text))
}

// await reads a pod's socket up to a text, and returns the texts before it.
func (l *pluginLab) await(n int, text string) (before []string) {
	l.t.Helper()
	if err := l.sockets[n].SetDeadline(time.Now().Add(testTimeout / 6)); err != nil {
		l.t.Fatal(err)
	}
	for buffer := make([]byte, 100); ; {
		size, _, err := l.sockets[n].ReadFrom(buffer)
		if err != nil {
			rules, _ := runIn(l.host, "nft", "list", "ruleset")
			l.t.Fatalf("%q did not arrive: %v\n%s", text, err, rules)
		}
		if string(buffer[:size]) == text {
			return before
		}
		before = append(before, string(buffer[:size]))
	}
}

// Each denied datagram is first shown to arrive without the policy. With the policy, it must not arrive ahead of an
// allowed datagram that is sent later, so the test needs no timeout to detect a drop.
func TestPoliciesHoldOnTheLinksOfPlugins(t *testing.T) {
	denied := []datagram{
		{"IPv4", stranger, guarded, "10.64.0.2", "10.64.0.3", false},
		{"IPv6", stranger, guarded, "fd64::2", "fd64::3", false},
		{"IPv4 egress", guarded, stranger, "10.64.0.3", "10.64.0.2", false},
		{"IPv6 egress", guarded, stranger, "fd64::3", "fd64::2", false},
		{"IPv4 as the friend", stranger, guarded, "10.64.0.4", "10.64.0.3", false},
		{"IPv6 as the friend", stranger, guarded, "fd64::4", "fd64::3", false},
		{"IPv4 egress from an unused address", guarded, stranger, "10.64.0.77", "10.64.0.2", false},
		{"IPv6 egress from an unused address", guarded, stranger, "fd64::77", "fd64::2", false},
	}
	deniedOnBridge := []datagram{
		{"to a link-local address", stranger, guarded, "fd64::2", "fe80::3", false},
		{"between link-local addresses", stranger, guarded, "fe80::2", "fe80::3", false},
		{"egress from a link-local address", guarded, stranger, "fe80::3", "fe80::2", false},
		{"broadcast", stranger, guarded, "10.64.0.2", "10.64.0.255", false},
		{"multicast", stranger, guarded, "fd64::2", "ff02::1", false},
		{"with a VLAN tag", stranger, guarded, "10.64.0.2", "10.64.0.3", true},
	}
	for _, c := range []struct {
		name               string
		bridged, dualStack bool
	}{{"ptp", false, true}, {"ptp in an IPv4 cluster", false, false}, {"bridge", true, true}, {"bridge in an IPv4 cluster", true, false}} {
		t.Run(c.name, func(t *testing.T) {
			l, all := newPluginLab(t, c.bridged), denied
			if c.bridged {
				all = slices.Concat(denied, deniedOnBridge)
			}
			for _, d := range all {
				l.send(d, "open: "+d.name)
				l.await(d.to, "open: "+d.name)
			}
			l.enforce(c.dualStack)
			for _, d := range all {
				l.send(d, "denied: "+d.name)
			}
			for _, ns := range l.ns { // the allowed packets need ARP and neighbour discovery
				l.sh(ns, "ip neigh flush dev eth0")
			}
			allowed := []datagram{
				{"IPv4", friend, guarded, "10.64.0.4", "10.64.0.3", false},
				{"IPv4 egress", guarded, friend, "10.64.0.3", "10.64.0.4", false},
				{"IPv6 without a policy", friend, stranger, "fd64::4", "fd64::2", false},
			}
			if c.dualStack {
				allowed = append(allowed, datagram{"IPv6", friend, guarded, "fd64::4", "fd64::3", false}, datagram{"IPv6 egress", guarded, friend, "fd64::3", "fd64::4", false})
			}
			for _, d := range allowed {
				l.send(d, "allowed: "+d.name)
				for _, text := range l.await(d.to, "allowed: "+d.name) {
					if slices.ContainsFunc(all, func(other datagram) bool { return other.to == d.to && text == "denied: "+other.name }) {
						t.Errorf("this packet passed: %s", text)
					}
				}
			}
			l.sh(l.host, `saved=$(nft list ruleset); nft flush ruleset; echo "$saved" | nft -f -`)
			if err := nft.NewLinks(int(l.host)).Bind(t.Context(), nil); err != nil {
				t.Fatal(err)
			}
			l.sh(l.host, "! nft list tables | grep -E 'inet|bridge'")
		})
	}
}

// Each script, run on the host or in the pod, creates a setup in which NetworkPolicies cannot be enforced.
func TestLinksThatBypassTheFilterAreReported(t *testing.T) {
	for _, c := range []struct{ host, pod, want string }{
		{host: "echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables", want: "sysctl -w net.bridge.bridge-nf-call-iptables=1"},
		{host: "echo 0 >/proc/sys/net/bridge/bridge-nf-call-ip6tables", want: "sysctl -w net.bridge.bridge-nf-call-ip6tables=1"},
		{host: "ip addr flush dev cni0", want: "does not route to pods"},
		{pod: "ip addr flush dev eth0; ip link add link eth0 name lan type macvlan; ip addr add 10.64.0.3/24 dev lan", want: "of type macvlan"},
		{pod: "ip addr flush dev eth0; ip link add name one type veth peer name two; ip addr add 10.64.0.3/24 dev one", want: "another network namespace"},
		{pod: "ip addr flush dev eth0", want: fs.ErrNotExist.Error()},
	} {
		l := newPluginLab(t, true)
		l.sh(l.host, "%s", c.host)
		l.sh(l.ns[guarded], "%s", c.pod)
		if _, err := l.inspect(guarded, true); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("after %s%s: got %v, want %s", c.host, c.pod, err, c.want)
		}
	}
}
