package api_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
)

// "1-65535" is invalid because it leaves no ports for placeholders.
func TestInvalidPortRanges(t *testing.T) {
	for _, text := range []string{"", "80", "0-100", "90-80", "80-65536", "-1-5", "1-65535"} {
		if _, err := api.ParsePortRange(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

// A placeholder stands for "any free node port" until one is allocated. It must pass Kubernetes' validation, but never
// look like a request for a specific port.
func TestPlaceholdersAreValidPortsOutsideTheRange(t *testing.T) {
	for _, text := range []string{"30000-32767", "1-32767", "80-60000", "1024-65535", "1001-65535"} {
		r, err := api.ParsePortRange(text)
		if err != nil {
			t.Fatal(err)
		}
		for request := range uint32(70000) {
			if port := r.Placeholder(request); port < 1 || port > 65535 || r.Check(port) == nil {
				t.Fatalf("%s: request %d gets %d", text, request, port)
			}
		}
	}
}

// anyService (allocate_test.go) takes a UID, a type and node ports, where 0 or a placeholder requests any free port.
// Service a requests 80 and any other, which can only be 81.
func TestACustomNodePortRange(t *testing.T) {
	p := newPool("10.96.0.0/16")
	p.NodePorts, _ = api.ParsePortRange("80-81")
	s := anyService("a", corev1.ServiceTypeNodePort, 80, int32(p.NodePorts.Placeholder(500)))
	if err := p.allocate(s); err != nil || s.Spec.Ports[0].NodePort != 80 || s.Spec.Ports[1].NodePort != 81 {
		t.Fatalf("got %v, %v; want node ports 80 and 81", s.Spec.Ports, err)
	}
	if err := p.allocate(anyService("b", corev1.ServiceTypeNodePort, 0)); err == nil || !strings.Contains(err.Error(), "every port from 80 to 81 is taken") {
		t.Errorf("a full range: %v", err)
	}
	// The Service keeps its ports when the cluster returns to the default range.
	p.NodePorts = api.PortRange{}
	updated := s.DeepCopy()
	if err := p.Reallocate(updated, s, func(string) bool { return false }, nil); err != nil || updated.Spec.Ports[0].NodePort != 80 || updated.Spec.Ports[1].NodePort != 81 {
		t.Errorf("after the range has changed: %v, %v", updated.Spec.Ports, err)
	}
}
