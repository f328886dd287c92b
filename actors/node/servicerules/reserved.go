package servicerules

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// A node reserves the addresses and ports on which its host listens, so that a Service cannot take them over. A
// front is an address and port at which clients reach a Service.

var protocols = map[uint8]corev1.Protocol{ruleset.TCP: corev1.ProtocolTCP, ruleset.UDP: corev1.ProtocolUDP, ruleset.SCTP: corev1.ProtocolSCTP}

// dropReserved removes the node ports that this node reserves and the external IPs that any
// node reserves. Load balancer addresses stay: their controller chooses them, not the Service's owner.
func dropReserved(rules ruleset.Service, w netproxy.Work, node string) {
	for i := range rules.Ports {
		port := &rules.Ports[i]
		port.Fronts = slices.DeleteFunc(port.Fronts, func(f ruleset.Front) bool {
			// The EndpointSlices show whether the listener is the Service's own endpoint, such as a hostNetwork
			// pod, which is no conflict.
			conflicts := func(r api.Reserved, addr netip.Addr) bool {
				return r.Conflict(addr, protocols[port.Proto], int32(f.Port), w.Slices) != api.NoConflict
			}
			addr := f.Addr.IP()
			switch {
			case f.Way == ruleset.Inside || f.Way == ruleset.InsideLocal: // a cluster IP
			case addr.IsUnspecified(): // a node port
				return conflicts(w.Reserved[node], netip.Addr{})
			case ingressnet.IsExternalIP(w.Service, addr):
				for _, r := range w.Reserved {
					if conflicts(r, addr) {
						return true
					}
				}
			}
			return false
		})
	}
}
