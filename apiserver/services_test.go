package apiserver_test

//lint:file-ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/internal/must"
)

// The cluster of startAPIServer (common_test.go) has only IPv4: the Service range is 10.96.0.0/16, with 10.96.0.10
// reserved for DNS, and node ports are 30000-32767. It runs no controllers and starts without Services.

func service(name string, changes ...func(*corev1.ServiceSpec)) *corev1.Service {
	s := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"},
		Spec:       corev1.ServiceSpec{Selector: map[string]string{"app": name}, Ports: []corev1.ServicePort{{Port: 80}}},
	}
	for _, f := range changes {
		f(&s.Spec)
	}
	return s
}

func withClusterIP(ip string) func(*corev1.ServiceSpec) {
	return func(s *corev1.ServiceSpec) { s.ClusterIP = ip }
}

func ofType(t corev1.ServiceType) func(*corev1.ServiceSpec) {
	return func(s *corev1.ServiceSpec) { s.Type = t }
}

func withNodePort(p int32) func(*corev1.ServiceSpec) {
	return func(s *corev1.ServiceSpec) { s.Type, s.Ports[0].NodePort = corev1.ServiceTypeNodePort, p }
}

func TestServicesGetAddressesAndPorts(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	c := s.Client("")
	services := c.CoreV1().Services("default")
	create := func(o *corev1.Service) *corev1.Service {
		t.Helper()
		return must.Get(services.Create(ctx, o, createOptions))(t)
	}

	plain := create(service("plain"))
	if !strings.HasPrefix(plain.Spec.ClusterIP, "10.96.") || len(plain.Spec.ClusterIPs) != 1 || plain.Spec.ClusterIPs[0] != plain.Spec.ClusterIP {
		t.Errorf("addresses %q, %q; want one in the Service range", plain.Spec.ClusterIP, plain.Spec.ClusterIPs)
	}
	if f := plain.Spec.IPFamilies; len(f) != 1 || f[0] != corev1.IPv4Protocol || *plain.Spec.IPFamilyPolicy != corev1.IPFamilyPolicySingleStack ||
		plain.Spec.Type != corev1.ServiceTypeClusterIP || plain.Spec.SessionAffinity != corev1.ServiceAffinityNone {
		t.Errorf("defaults are missing: %+v", plain.Spec)
	}
	if named := create(service("named", withClusterIP("10.96.7.7"))); named.Spec.ClusterIP != "10.96.7.7" {
		t.Errorf("asked for 10.96.7.7, got %s", named.Spec.ClusterIP)
	}
	if headless := create(service("headless", withClusterIP("None"))); headless.Spec.ClusterIP != "None" {
		t.Errorf("headless has %s", headless.Spec.ClusterIP)
	}
	external := create(service("external", ofType(corev1.ServiceTypeExternalName), func(s *corev1.ServiceSpec) { s.ExternalName, s.Ports = "example.org", nil }))
	if external.Spec.ClusterIP != "" || external.Spec.ClusterIPs != nil || external.Spec.IPFamilies != nil {
		t.Errorf("an ExternalName Service has addresses: %+v", external.Spec)
	}
	several := create(service("several", ofType(corev1.ServiceTypeNodePort), func(s *corev1.ServiceSpec) {
		s.Ports = []corev1.ServicePort{{Name: "a", Port: 80}, {Name: "b", Port: 81, NodePort: 31000}, {Name: "c", Port: 53, Protocol: "TCP"}, {Name: "d", Port: 53, Protocol: "UDP"}}
	}))
	p := several.Spec.Ports
	for _, p := range p {
		if p.NodePort < 30000 || p.NodePort > 32767 {
			t.Errorf("%s has node port %d", p.Name, p.NodePort)
		}
	}
	// As in Kubernetes, TCP and UDP ports with the same number share a node port.
	if p[1].NodePort != 31000 || p[2].NodePort != p[3].NodePort || p[0].NodePort == p[2].NodePort || p[0].NodePort == 31000 {
		t.Errorf("node ports %+v; want 31000 for b, one port for c and d, and another for a", p)
	}
	balanced := create(service("balanced", ofType(corev1.ServiceTypeLoadBalancer), func(s *corev1.ServiceSpec) {
		s.ExternalTrafficPolicy, s.LoadBalancerSourceRanges = corev1.ServiceExternalTrafficPolicyLocal, []string{"10.0.0.0/8"}
	}))
	if r := balanced.Spec.LoadBalancerSourceRanges; !slices.Equal(r, []string{"10.0.0.0/8"}) {
		t.Errorf("loadBalancerSourceRanges changed to %v", r)
	}
	if n := balanced.Spec.HealthCheckNodePort; n < 30000 || n > 32767 || n == balanced.Spec.Ports[0].NodePort {
		t.Errorf("health check at %d, traffic at %d", n, balanced.Spec.Ports[0].NodePort)
	}
	without := create(service("without", ofType(corev1.ServiceTypeLoadBalancer), func(s *corev1.ServiceSpec) { s.AllocateLoadBalancerNodePorts = ptr.To(false) }))
	if without.Spec.Ports[0].NodePort != 0 {
		t.Errorf("node port %d was allocated although that is disabled", without.Spec.Ports[0].NodePort)
	}
}

func TestInvalidServicesAreRejected(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	services := s.Client("").CoreV1().Services("default")
	before := must.Get(services.Create(ctx, service("before", withClusterIP("10.96.7.7"), withNodePort(30001)), createOptions))(t)
	for want, o := range map[string]*corev1.Service{
		`spec.clusterIPs: Invalid value: ["10.96.7.7"]: failed to allocate IP 10.96.7.7: provided IP is already allocated`:                                                              service("a", withClusterIP("10.96.7.7")),
		`spec.clusterIPs: Invalid value: ["10.97.0.1"]: failed to allocate IP 10.97.0.1: the provided IP (10.97.0.1) is not in the valid range. The range of valid IPs is 10.96.0.0/16`: service("a", withClusterIP("10.97.0.1")),
		`spec.clusterIPs: Invalid value: ["10.96.0.0"]: failed to allocate IP 10.96.0.0: the provided IP (10.96.0.0) is not in the valid range`:                                         service("a", withClusterIP("10.96.0.0")),
		`spec.clusterIPs: Invalid value: ["10.96.255.255"]: failed to allocate IP 10.96.255.255: the provided IP (10.96.255.255) is not in the valid range`:                             service("a", withClusterIP("10.96.255.255")),
		`spec.clusterIPs: Invalid value: ["10.96.0.10"]: failed to allocate IP 10.96.0.10: the provided IP (10.96.0.10) is reserved for the cluster's DNS server`:                       service("a", withClusterIP("10.96.0.10")),
		`spec.clusterIPs: Invalid value: ["0.0.0.0"]: failed to allocate IP 0.0.0.0: the provided IP (0.0.0.0) is not in the valid range`:                                               service("a", withClusterIP("0.0.0.0")),
		`spec.clusterIPs[0]: Invalid value: "here": must be a valid IP address`:                                                                                                         service("a", withClusterIP("here")),
		`spec.ports[0].nodePort: Invalid value: 30001: provided port is already allocated`:                                                                                              service("a", withNodePort(30001)),
		`spec.ports[0].nodePort: Invalid value: 29999: provided port is not in the valid range. The range of valid ports is 30000-32767`:                                                service("a", withNodePort(29999)),
		`spec.ports[0].nodePort: Invalid value: 80: provided port is not in the valid range`:                                                                                            service("a", withNodePort(80)),
		`spec.ipFamilies[0]: Invalid value: "IPv6": not configured on this cluster`:                                                                                                     service("a", func(s *corev1.ServiceSpec) { s.IPFamilies = []corev1.IPFamily{corev1.IPv6Protocol} }),
		`spec.ipFamilyPolicy: Invalid value: "RequireDualStack": this cluster is not configured for dual-stack services`:                                                                service("a", func(s *corev1.ServiceSpec) { s.IPFamilyPolicy = ptr.To(corev1.IPFamilyPolicyRequireDualStack) }),
		`spec.clusterIPs[0]: Invalid value: ["fd00::1"]: IPv6 is not configured on this cluster`:                                                                                        service("a", withClusterIP("fd00::1")),
		`metadata.name: Invalid value: "a_b": a lowercase RFC 1123 label must consist of`:                                                                                               service("a_b"),
		`metadata.name: Invalid value: "a.b": must not contain dots`:                                                                                                                    service("a.b"),
		`spec.ports: Required value`: service("a", func(s *corev1.ServiceSpec) { s.Ports = nil }),
	} {
		_, err := services.Create(ctx, o, createOptions)
		if !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("got  %v\nwant %s", err, want)
		}
	}
	list := must.Get(services.List(ctx, metav1.ListOptions{}))(t)
	if len(list.Items) != 1 || list.Items[0].ResourceVersion != before.ResourceVersion {
		t.Errorf("got %d Services, want only the first, unchanged", len(list.Items))
	}
}

func TestAServiceKeepsItsAllocationsAndReleasesUnusedOnes(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	services := s.Client("").CoreV1().Services("default")
	created := must.Get(services.Create(ctx, service("a", ofType(corev1.ServiceTypeNodePort)), createOptions))(t)
	address, port := created.Spec.ClusterIP, created.Spec.Ports[0].NodePort

	// The same manifest again, as replace sends it.
	again := service("a", ofType(corev1.ServiceTypeNodePort), func(s *corev1.ServiceSpec) { s.Selector["tier"] = "x" })
	kept := must.Get(services.Update(ctx, again, metav1.UpdateOptions{}))(t)
	if kept.Spec.ClusterIP != address || kept.Spec.Ports[0].NodePort != port || kept.Spec.Selector["tier"] != "x" {
		t.Errorf("a replace must keep the IP and node port and change the selector: %+v", kept.Spec)
	}
	again.Spec.ClusterIP = "10.96.9.9"
	if _, err := services.Update(ctx, again, metav1.UpdateOptions{}); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), "may not change once set") {
		t.Errorf("another address: %v", err)
	}

	patch := func(name, body string) *corev1.Service {
		t.Helper()
		return must.Get(services.Patch(ctx, name, types.MergePatchType, []byte(body), metav1.PatchOptions{}))(t)
	}
	inner := patch("a", `{"spec":{"type":"ClusterIP"}}`)
	if inner.Spec.ClusterIP != address || inner.Spec.Ports[0].NodePort != 0 {
		t.Errorf("as ClusterIP: got %+v, want the same IP and no node port", inner.Spec)
	}
	other := must.Get(services.Create(ctx, service("b", withNodePort(port)), createOptions))(t) // free again
	name := patch("a", `{"spec":{"type":"ExternalName","externalName":"example.org"}}`)
	if name.Spec.ClusterIP != "" || name.Spec.ClusterIPs != nil {
		t.Errorf("as ExternalName: got %+v, want no IP", name.Spec)
	}
	must.Get(services.Create(ctx, service("c", withClusterIP(address)), createOptions))(t) // free again
	back := patch("a", `{"spec":{"type":"NodePort","externalName":null}}`)
	if back.Spec.ClusterIP == "" || back.Spec.ClusterIP == address || back.Spec.Ports[0].NodePort == 0 || back.Spec.Ports[0].NodePort == port {
		t.Errorf("as NodePort again: got %+v, want a new IP and node port", back.Spec)
	}
	if err := services.Delete(ctx, "b", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	taken := must.Get(services.Create(ctx, service("d", withClusterIP(other.Spec.ClusterIP), withNodePort(port)), createOptions))(t)
	if taken.Spec.ClusterIP != other.Spec.ClusterIP || taken.Spec.Ports[0].NodePort != port {
		t.Errorf("got %+v, want the deleted Service's IP and node port", taken.Spec)
	}
}

func TestADryRunOfAServiceAllocatesNothing(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	services := s.Client("").CoreV1().Services("default")
	dry := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
	shown := must.Get(services.Create(ctx, service("a", ofType(corev1.ServiceTypeNodePort)), dry))(t)
	if !strings.HasPrefix(shown.Spec.ClusterIP, "10.96.") || shown.Spec.Ports[0].NodePort == 0 {
		t.Errorf("the dry run returned %+v, want an IP and a node port", shown.Spec)
	}
	must.Get(services.Create(ctx, service("b", withClusterIP(shown.Spec.ClusterIP), withNodePort(30500)), createOptions))(t)
	for want, o := range map[string]*corev1.Service{
		"provided IP is already allocated":   service("a", withClusterIP(shown.Spec.ClusterIP)),
		"provided port is already allocated": service("a", withNodePort(30500)),
	} {
		if _, err := services.Create(ctx, o, dry); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	if again := must.Get(services.Create(ctx, service("a"), dry))(t); again.Spec.ClusterIP == shown.Spec.ClusterIP {
		t.Errorf("%s is taken and was shown", again.Spec.ClusterIP)
	}
}

// Concurrent creates share commit batches.
func TestConcurrentServicesGetDistinctAllocations(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	services := s.Client("").CoreV1().Services("default")
	const n = 60
	got := make(chan *corev1.Service, n)
	failed := make(chan error, n)
	for i := range n {
		go func() {
			o, err := services.Create(ctx, service(fmt.Sprintf("s%d", i), ofType(corev1.ServiceTypeNodePort), func(s *corev1.ServiceSpec) {
				s.Ports = append(s.Ports, corev1.ServicePort{Name: "b", Port: 81})
				s.Ports[0].Name = "a"
			}), createOptions)
			if err != nil {
				failed <- err
				return
			}
			got <- o
		}()
	}
	seen := map[string]string{}
	for range n {
		select {
		case err := <-failed:
			t.Fatal(err)
		case o := <-got:
			for _, term := range []string{o.Spec.ClusterIP, fmt.Sprint(o.Spec.Ports[0].NodePort), fmt.Sprint(o.Spec.Ports[1].NodePort)} {
				if was, ok := seen[term]; ok {
					t.Errorf("%s and %s both have %s", was, o.Name, term)
				}
				seen[term] = o.Name
			}
		}
	}
	// Exactly one of the requests for the same address succeeds.
	won := make(chan bool, n)
	for i := range n {
		go func() {
			_, err := services.Create(ctx, service(fmt.Sprintf("t%d", i), withClusterIP("10.96.0.77")), createOptions)
			won <- err == nil
		}()
	}
	winners := 0
	for range n {
		if <-won {
			winners++
		}
	}
	if winners != 1 {
		t.Errorf("%d services have 10.96.0.77", winners)
	}
}

func TestEndpointsAreDeletedWithTheirService(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	c := s.Client("").CoreV1()
	must.Get(c.Services("default").Create(ctx, service("a", func(s *corev1.ServiceSpec) { s.Selector = nil }), createOptions))(t)
	must.Get(c.Endpoints("default").Create(ctx, &corev1.Endpoints{
		ObjectMeta: metav1.ObjectMeta{Name: "a"},
		Subsets:    []corev1.EndpointSubset{{Addresses: []corev1.EndpointAddress{{IP: "10.1.2.3"}}, Ports: []corev1.EndpointPort{{Port: 80}}}},
	}, createOptions))(t)
	if err := c.Services("default").Delete(ctx, "a", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Endpoints("default").Get(ctx, "a", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("the deleted Service's Endpoints: got %v, want NotFound", err)
	}
}

func TestEndpointsOfIPv6AreRefusedByName(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	c := s.Client("")
	_, err := c.CoreV1().Endpoints("default").Create(ctx, &corev1.Endpoints{
		ObjectMeta: metav1.ObjectMeta{Name: "a"},
		Subsets: []corev1.EndpointSubset{{
			Addresses: []corev1.EndpointAddress{{IP: "10.1.2.3"}}, NotReadyAddresses: []corev1.EndpointAddress{{IP: "fd00::1"}}, Ports: []corev1.EndpointPort{{Port: 80}},
		}},
	}, createOptions)
	if !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), "subsets[0].notReadyAddresses[0].ip: Forbidden: not supported by Troupe") {
		t.Errorf("Endpoints: %v", err)
	}
	_, err = c.DiscoveryV1().EndpointSlices("default").Create(ctx, &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{Name: "a"}, AddressType: discoveryv1.AddressTypeIPv6,
		Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"fd00::1"}}},
	}, createOptions)
	if err != nil { // the Gateway API conformance suite requires this
		t.Errorf("IPv6 EndpointSlice: %v", err)
	}
	_, err = c.DiscoveryV1().EndpointSlices("default").Create(ctx, &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{Name: "b"}, AddressType: discoveryv1.AddressTypeFQDN,
		Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"db.example.org"}}},
	}, createOptions)
	if !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), "addressType: Forbidden: not supported by Troupe") {
		t.Errorf("EndpointSlice: %v", err)
	}
}

// Every way to change an object works for the kinds of each group.
func TestKindsOfNamedGroups(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	c := s.Client("")
	checkDeploymentSubresources(t, ctx, c)
	slices := c.DiscoveryV1().EndpointSlices("default")
	applied := must.Get(slices.Patch(ctx, "x", types.ApplyYAMLPatchType, []byte(
		`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: x}, addressType: IPv4, endpoints: [{addresses: [10.1.2.3]}], ports: []}`),
		metav1.PatchOptions{FieldManager: "me"}))(t)
	if len(applied.ManagedFields) != 1 || applied.Generation != 1 {
		t.Errorf("applied as %+v", applied.ObjectMeta)
	}
}

func checkDeploymentSubresources(t *testing.T, ctx context.Context, c kubernetes.Interface) {
	t.Helper()
	deployments := c.AppsV1().Deployments("default")
	must.Get(deployments.Patch(ctx, "web", types.ApplyYAMLPatchType, []byte(
		`{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 2, selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}}`),
		metav1.PatchOptions{FieldManager: "me"}))(t)
	scale, err := deployments.GetScale(ctx, "web", metav1.GetOptions{})
	if err != nil || scale.Spec.Replicas != 2 || scale.Status.Selector != "a=b" {
		t.Fatalf("scale %+v: %v", scale, err)
	}
	scale.Spec.Replicas = 5
	if _, err := deployments.UpdateScale(ctx, "web", scale, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	d := must.Get(deployments.Patch(ctx, "web", types.MergePatchType, []byte(`{"status":{"replicas":4}}`), metav1.PatchOptions{}, "status"))(t)
	if d.Status.Replicas != 4 || *d.Spec.Replicas != 5 {
		t.Errorf("%d replicas of %d, want 4 of 5", d.Status.Replicas, *d.Spec.Replicas)
	}
}
