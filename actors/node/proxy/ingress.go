package proxy

import (
	"maps"
	"reflect"

	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/cluster/feed"
)

// trackIngressPorts records the ports that are reserved for the ingress. It adds to touched, the Services to
// recompute, those that may conflict with a change of these ports or that depend on this node's NAT.
func (s *state) trackIngressPorts(changes []feed.ObjectChange, touched map[string]bool) {
	changed, cloned := false, false
	for _, c := range changes {
		if c.Key == ingressnet.Service {
			s.ingressClaim = ingressnet.ClaimOf(c.Object)
			changed = true
		}
		if c.Key.Resource != nodes {
			continue
		}
		previous, current := s.ingressNodes[c.Key.Name], ingressnet.NodeOf(c.Object)
		if reflect.DeepEqual(previous, current) {
			continue
		}
		if !cloned { // copy on write, because the child actors read the map
			s.ingressNodes = maps.Clone(s.ingressNodes)
			cloned = true
		}
		s.ingressNodes[c.Key.Name] = current
		if c.Object == nil {
			delete(s.ingressNodes, c.Key.Name)
		}
		hasPorts := len(s.ingressClaim.Ports)+len(previous.Serving)+len(current.Serving) > 0
		localNATChanged := c.Key.Name == s.node && !reflect.DeepEqual(previous.NAT, current.NAT)
		changed = changed || hasPorts || localNATChanged
	}
	if !changed {
		return
	}
	for name, v := range s.services {
		if v.object != nil && ingressnet.IsExposed(v.object) {
			touched[name] = true
		}
	}
}
