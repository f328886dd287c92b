package pod

import (
	"encoding/json"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/netattach"
)

// Attachments resolves the additional networks that a pod requests. The pod's readers may see the error.
func Attachments(p *corev1.Pod, m Machine) ([]container.Attachment, error) {
	if p.Annotations[netattach.Annotation] == "" || m.Shared == nil {
		return nil, nil
	}
	objects, _, err := m.Shared(netattach.Resources...)
	if err != nil {
		return nil, err
	}
	return netattach.Resolve(p, netattach.In(objects))
}

// NetworkStatus returns the value of [netattach.StatusAnnotation]. It is empty if the sandbox is nil or has
// no additional interfaces.
func NetworkStatus(sandbox *container.Sandbox) string {
	if sandbox == nil || len(sandbox.Attached) == 0 {
		return ""
	}
	type network struct {
		Name      string       `json:"name"`
		Interface string       `json:"interface"`
		IPs       []netip.Addr `json:"ips,omitempty"`
		MAC       string       `json:"mac,omitempty"`
		Default   bool         `json:"default,omitempty"`
	}
	all := []network{{Name: "default", Interface: "eth0", IPs: validAddrs(sandbox.Addr, sandbox.Addr6), Default: true}}
	for _, a := range sandbox.Attached {
		all = append(all, network{Name: a.Network, Interface: a.Interface, IPs: a.IPs, MAC: a.MAC})
	}
	text, _ := json.Marshal(all) // strings and addresses always encode
	return string(text)
}

// IPs returns the addresses of a pod, IPv4 first: its node's with hostNetwork, and otherwise the valid ones
// of its sandbox.
func IPs(p *corev1.Pod, m Machine, sandbox ...netip.Addr) (ips []corev1.PodIP) {
	if p.Spec.HostNetwork {
		sandbox = m.addrs()
	}
	for _, a := range validAddrs(sandbox...) {
		ips = append(ips, corev1.PodIP{IP: a.String()})
	}
	return ips
}

func validAddrs(addrs ...netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return !a.IsValid() })
}
