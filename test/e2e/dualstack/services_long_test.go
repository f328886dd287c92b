//go:build integration && long

package dualstack_test

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// serviceSite is a dual-stack node, a pod on it, and a client outside the cluster.
type serviceSite struct {
	node, client *lab.Host
	inPod        func(func() error) error
	pod          [2]netip.Addr // by family
}

func (s serviceSite) addresses(f clusternet.Family) (node, client netip.Addr) {
	return clusternet.Select(f, s.node.Addr, s.node.Addr6), clusternet.Select(f, s.client.Addr, s.client.Addr6)
}

var (
	serviceFamilies = []clusternet.Family{clusternet.IPv4, clusternet.IPv6}
	anySource       netip.Addr
)

func endpointAt(a netip.Addr, port int32) netip.AddrPort { return netip.AddrPortFrom(a, uint16(port)) }

// In each subtest, WaitSource connects from a network namespace to an address. Its last argument is the client
// address that the backend must see.
func TestServicesInBothFamilies(t *testing.T) {
	t.Parallel()
	h := e2e.StartDualStack(t, "troupe-test")
	client := e2e.OutsideClient(t, h)
	h.TroupeIn(e2e.ShellPodManifest("client", "true", "ports: [{containerPort: 8080, hostPort: 8090}]"), "apply", "-f", "-")
	pod := e2e.WaitPod(t, h, "client", "is ready", e2e.IsReady)
	for name, test := range map[string]func(*testing.T, serviceSite){
		"every Service type": everyServiceType,
		"IPv6 only":          ipv6OnlyService,
		"source ranges":      sourceRangesByFamily,
		"host ports":         hostPortsByFamily,
		"waking":             wakingOverIPv6,
	} {
		t.Run(name, func(t *testing.T) {
			test(t, serviceSite{h.For(t), client.For(t), h.InPod(pod.UID), [2]netip.Addr{clusternet.IPv4.PodIP(&pod.Status), clusternet.IPv6.PodIP(&pod.Status)}})
		})
	}
}

func everyServiceType(t *testing.T, s serviceSite) {
	external := netip.MustParseAddr("2001:db8:7::1")
	s.client.Exec("ip", "route", "add", external.String(), "via", s.node.Addr6.String())
	svc := e2e.DeployService(t, s.node, "web", `type: LoadBalancer, externalTrafficPolicy: Local, externalIPs: ["`+external.String()+`"],
  ipFamilyPolicy: RequireDualStack, ipFamilies: [IPv6, IPv4], sessionAffinity: ClientIP, ports: [{port: 8081, targetPort: 8080}]`)
	backend := e2e.Pods(t, s.node, "web")[0]
	for _, f := range serviceFamilies {
		node, client := s.addresses(f)
		clusterIP := endpointAt(f.ClusterIP(svc), 8081)
		e2e.WaitSource(t, "a pod", s.inPod, clusterIP, s.pod[f])
		e2e.WaitSource(t, "the node", s.node.In, clusterIP, anySource)
		e2e.WaitSource(t, "the backend itself", s.node.InPod(backend.UID), clusterIP, anySource)
		e2e.WaitSource(t, "a client of the node port", s.client.In, endpointAt(node, svc.Spec.Ports[0].NodePort), client)
		e2e.WaitSource(t, "a client of the load balancer", s.client.In, endpointAt(node, 8081), client)
		e2e.WaitHTTP(t, s.client, e2e.URL(node, uint16(svc.Spec.HealthCheckNodePort)))
	}
	e2e.WaitSource(t, "a client of the external IP", s.client.In, endpointAt(external, 8081), s.client.Addr6)
	// As with kube-proxy, node ports are not served at ::1.
	expectRefusal(t, s.node.In, endpointAt(netip.IPv6Loopback(), svc.Spec.Ports[0].NodePort))

	// The agent must restore its IPv6 Service rules.
	s.node.Exec("nft", "delete", "table", "ip6", "troupe")
	e2e.WaitSource(t, "after the table's deletion, a pod", s.inPod, endpointAt(clusternet.IPv6.ClusterIP(svc), 8081), s.pod[clusternet.IPv6])
}

func expectRefusal(t *testing.T, in func(func() error) error, to netip.AddrPort) {
	t.Helper()
	lab.Eventually(t, e2e.Timeout, to.String()+" refuses connections", func() error {
		if _, err := e2e.SourceSeen(in, to, 2*time.Second); !errors.Is(err, syscall.ECONNREFUSED) {
			return fmt.Errorf("error: %v", err)
		}
		return nil
	})
}

func ipv6OnlyService(t *testing.T, s serviceSite) {
	svc := e2e.DeployService(t, s.node, "six", "type: NodePort, ipFamilies: [IPv6], ports: [{port: 80, targetPort: 8080}]")
	clusterIP, nodePort := endpointAt(clusternet.IPv6.ClusterIP(svc), 80), svc.Spec.Ports[0].NodePort
	e2e.WaitSource(t, "a pod", s.inPod, clusterIP, s.pod[clusternet.IPv6])
	e2e.WaitSource(t, "a client", s.client.In, endpointAt(s.node.Addr6, nodePort), anySource)
	expectRefusal(t, s.client.In, endpointAt(s.node.Addr, nodePort))
	s.node.Troupe("delete", "deployment", "six")
	expectRefusal(t, s.inPod, clusterIP)
	expectRefusal(t, s.node.In, clusterIP)
}

// sourceRangesByFamily checks that source ranges of only one family close the Service to the other.
func sourceRangesByFamily(t *testing.T, s serviceSite) {
	e2e.DeployService(t, s.node, "limited", fmt.Sprintf(`type: LoadBalancer, ipFamilyPolicy: RequireDualStack, loadBalancerSourceRanges: [%s/32],
  ports: [{port: 8082, targetPort: 8080}]`, s.client.Addr))
	e2e.WaitSource(t, "an allowed client", s.client.In, endpointAt(s.node.Addr, 8082), anySource)
	lab.Eventually(t, e2e.Timeout, "an IPv6 client is dropped", func() error {
		if _, err := e2e.SourceSeen(s.client.In, endpointAt(s.node.Addr6, 8082), time.Second); err == nil || !strings.Contains(err.Error(), "timeout") {
			return fmt.Errorf("error: %v", err)
		}
		return nil
	})
	s.node.Troupe("patch", "service", "limited", "-p", fmt.Sprintf(`{"spec": {"loadBalancerSourceRanges": ["%s/128"]}}`, s.client.Addr6))
	e2e.WaitSource(t, "an allowed client", s.client.In, endpointAt(s.node.Addr6, 8082), anySource)
}

func hostPortsByFamily(t *testing.T, s serviceSite) {
	for _, f := range serviceFamilies {
		node, client := s.addresses(f)
		e2e.WaitSource(t, "a client", s.client.In, endpointAt(node, 8090), client)
		e2e.WaitSource(t, "the pod itself", s.inPod, endpointAt(node, 8090), anySource)
	}
	s.node.TroupeIn(e2e.ShellPodManifest("bound", "true", fmt.Sprintf("ports: [{containerPort: 8080, hostPort: 8091, hostIP: %q}]", s.node.Addr6)), "apply", "-f", "-")
	e2e.WaitSource(t, "a client", s.client.In, endpointAt(s.node.Addr6, 8091), s.client.Addr6)
	expectRefusal(t, s.client.In, endpointAt(s.node.Addr, 8091))
}

// wakingOverIPv6 checks that an IPv6 connection starts a Deployment that was scaled to zero, and keeps it running.
func wakingOverIPv6(t *testing.T, s serviceSite) {
	svc := e2e.DeployService(t, s.node, "sleeper", "type: NodePort, ipFamilyPolicy: RequireDualStack, ports: [{port: 80, targetPort: 8080}]")
	clusterIP := endpointAt(clusternet.IPv6.ClusterIP(svc), 80)
	for _, c := range []struct {
		in func(func() error) error
		to netip.AddrPort
	}{{s.inPod, clusterIP}, {s.node.In, clusterIP}, {s.client.In, endpointAt(s.node.Addr6, svc.Spec.Ports[0].NodePort)}} {
		e2e.PutToSleep(t, s.node, "sleeper")
		if _, err := e2e.SourceSeen(c.in, c.to, e2e.Timeout); err != nil {
			t.Fatalf("the first connection to %s: %v", c.to, err)
		}
	}
	conn, err := s.node.Dial(t.Context(), "tcp", clusterIP.String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	// PutToSleep has set an idle period of one second.
	lab.Never(t, 4*time.Second, "an open IPv6 connection keeps the Deployment awake", func() error {
		if state := s.node.Troupe("get", "service", "sleeper", "-o", "jsonpath={.metadata.annotations}"); strings.Contains(state, "Sleeping") {
			return errors.New(state)
		}
		return nil
	})
}
