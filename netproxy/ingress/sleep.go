package ingress

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/netproxy/hold"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

// backend returns the table's entry for a port, and the pods that are its ready endpoints. While
// a Service that can sleep (scale to zero when idle) has no usable endpoint, its cluster IP takes their
// place: the node holds connections to that address and wakes the workload. Such a backend is Tracked,
// which makes the proxy report its idle time.
func (p *Plan) backend(port servicePort) (*table.Backend, []types.UID) {
	endpoints, ready := p.endpoints(port)
	svc, ok := p.lookup(port.service).(*corev1.Service)
	if !ok || sleep.MarkerOf(svc).Phase == "" { // the Service never sleeps
		return &table.Backend{Endpoints: endpoints}, ready
	}
	if p.subjectToPolicies(port) {
		return &table.Backend{Endpoints: endpoints, Tracked: true}, ready // the cluster IP would bypass the policies
	}
	i := slices.IndexFunc(svc.Spec.Ports, func(s corev1.ServicePort) bool { return s.Name == port.port })
	addr, err := netip.ParseAddr(svc.Spec.ClusterIP)
	hasReady := len(endpoints) > 0 && !endpoints[0].Terminating // either all endpoints are terminating, or none
	// Stopped covers a workload that is draining before it sleeps. Its pods can still be Ready, but must get no new
	// connections.
	usable := hasReady && !sleep.MarkerOf(svc).Stopped()
	if usable || i < 0 || err != nil {
		return &table.Backend{Endpoints: endpoints, Tracked: true}, ready
	}
	held := table.Endpoint{Address: netip.AddrPortFrom(addr, uint16(svc.Spec.Ports[i].Port)), MinConnect: hold.Timeout}
	return &table.Backend{Endpoints: []table.Endpoint{held}, Tracked: true}, nil
}
