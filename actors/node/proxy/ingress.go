package proxy

import (
	"maps"
	"reflect"

	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/cluster/feed"
)

// followIngress records the ports that the ingress keeps, and marks the Services that may conflict
// with a change of them, or that depend on this node's NAT, as touched.
func (s *state) followIngress(changes []feed.ObjectChange, touched map[string]bool) {
	changed, cloned := false, false
	for _, c := range changes {
		if c.Key == ingressnet.Service {
			s.ingressClaim, changed = ingressnet.ClaimOf(c.Object), true
		}
		if c.Key.Resource != nodes {
			continue
		}
		was, is := s.ingressNodes[c.Key.Name], ingressnet.NodeOf(c.Object)
		if reflect.DeepEqual(was, is) {
			continue
		}
		if !cloned {
			s.ingressNodes, cloned = maps.Clone(s.ingressNodes), true
		}
		if s.ingressNodes[c.Key.Name] = is; c.Object == nil {
			delete(s.ingressNodes, c.Key.Name)
		}
		changed = changed || len(s.ingressClaim.Ports)+len(was.Serving)+len(is.Serving) > 0 ||
			c.Key.Name == s.node && !reflect.DeepEqual(was.NAT, is.NAT)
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
