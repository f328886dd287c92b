package ingressapi

import (
	"maps"
	"slices"
)

// ForIngresses returns s without the ports that only Gateways use.
func (s NodeStatus) ForIngresses() NodeStatus {
	gatewayOnly := func(port uint16) bool { return port != HTTPPort && port != HTTPSPort }
	s.Ports = slices.DeleteFunc(slices.Clone(s.Ports), gatewayOnly)
	s.Conflicts = maps.Clone(s.Conflicts)
	maps.DeleteFunc(s.Conflicts, func(port uint16, _ string) bool { return gatewayOnly(port) })
	return s
}
