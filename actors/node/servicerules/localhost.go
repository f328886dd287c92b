package servicerules

import (
	"net/netip"
	"slices"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/internal/reservation"
	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// addLocalhost also serves each node port at 127.0.0.1, unless a host process listens there.
func addLocalhost(rules ruleset.Service, reserved api.Reserved) {
	for i := range rules.Ports {
		port := &rules.Ports[i]
		for _, f := range port.Fronts { // the addresses and ports at which clients reach the Service
			isNodePort := f.Addr == (ruleset.Addr{})
			if isNodePort && reserved.Conflict(ruleset.Localhost.IP(), protocols[port.Proto], int32(f.Port), nil) == api.NoConflict {
				port.Fronts = append(port.Fronts, ruleset.Front{Addr: ruleset.Localhost, Port: f.Port, Way: ruleset.Outside})
			}
		}
	}
}

// firstUnrecordedPort starts the ephemeral ports, whose listeners at 127.0.0.1 a Node does not list.
const firstUnrecordedPort = 32768

// addPublishedLocalhost serves a Compose service's published ports at 127.0.0.1 while its pod, which has those host
// ports, is on another node.
func addPublishedLocalhost(rules ruleset.Service, w netproxy.Work, reserved api.Reserved) {
	hasLabel := slices.ContainsFunc(w.Slices, func(s *discoveryv1.EndpointSlice) bool { return s.Labels[composelabels.Localhost] != "" })
	if _, isInherited := w.Service.Labels[composelabels.Localhost]; !hasLabel || isInherited { // an older leader copies all labels
		return
	}
	held := reservation.HeldPorts(w.Service)
	for i := range rules.Ports {
		port := &rules.Ports[i]
		number, protocol := port.Fronts[0].Port, protocols[port.Proto] // the first frontend is the cluster IP
		isLocal := slices.ContainsFunc(port.Any, func(e ruleset.Endpoint) bool { return e.Local })
		isFreeAt := func(a netip.Addr) bool { return reserved.Conflict(a, protocol, int32(number), nil) == api.NoConflict }
		isFree := number < firstUnrecordedPort && isFreeAt(ruleset.Localhost.IP()) && isFreeAt(netip.Addr{})
		if !isLocal && isFree && slices.Contains(held, reservation.Port(int32(number), protocol)) {
			port.Fronts = append(port.Fronts, ruleset.Front{Addr: ruleset.Localhost, Port: number, Way: ruleset.Outside})
		}
	}
}
