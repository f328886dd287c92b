package zone

import (
	"net/netip"
	"slices"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

// This file implements [dockercompat.StableAddressAnnotation].

// findInService is [service.find], but puts a headless Service's stable address at its name.
func (z *Zone) findInService(s *service, path string) nameRecords {
	stable := z.stableAddressOf(s)
	if stable == nil || path != "" {
		return s.find(path)
	}
	hasEndpoints := func(slice *discoveryv1.EndpointSlice) bool { return len(slice.Endpoints) > 0 }
	if !slices.ContainsFunc(stable.slices, hasEndpoints) { // the address would refuse connections
		return nameRecords{}
	}
	plain := s.find("")
	n := nameRecords{exists: true, targets: plain.targets}
	for _, address := range clusterIPs(stable.object) {
		n.rrs = append(n.rrs, addressRecord(s.apex, address))
	}
	n.rrs = append(n.rrs, plain.records(dns.TypeSRV)...)
	return n
}

// stableAddressOf returns the Service whose cluster IP stands for the pods of s, or nil.
func (z *Zone) stableAddressOf(s *service) *service {
	name := s.object.Annotations[dockercompat.StableAddressAnnotation]
	if name == "" || !s.headless() || z.options.OtherProxy {
		return nil
	}
	if stable, ok := treesOf(z).services.Get(key(s.object.Namespace, name)); ok && stable.forwardsAllPorts() {
		return stable
	}
	return nil
}

func (s *service) forwardsAllPorts() bool {
	return s.object != nil && dockercompat.ForwardsAllPorts(s.object)
}

// WithOwnAddress replaces a pod's stable address in an answer by the address from which the pod has sent the query,
// so that the pod can listen on its name. pod is nil for other clients.
func (z *Zone) WithOwnAddress(a Answer, pod *corev1.Pod, from netip.Addr) Answer {
	if pod == nil {
		return a
	}
	i := slices.IndexFunc(a.Answer, func(r dns.RR) bool {
		record, isIPv4 := r.(*dns.A) // pods send their queries over IPv4
		return isIPv4 && z.isStableAddressOf(record, pod)
	})
	if i >= 0 {
		a.Answer = slices.Clone(a.Answer)
		a.Answer[i] = addressRecord(a.Answer[i].Header().Name, from)
	}
	return a
}

func (z *Zone) isStableAddressOf(record *dns.A, pod *corev1.Pod) (found bool) {
	treesOf(z).reverse.Root().WalkPrefix(record.A.To16(), func(_ []byte, o owner) bool {
		if s, ok := treesOf(z).services.Get(o.service); ok && o.slice == nil && s.forwardsAllPorts() {
			selector := labels.ValidatedSetSelector(s.object.Spec.Selector)
			found = s.object.Namespace == pod.Namespace && !selector.Empty() && selector.Matches(labels.Set(pod.Labels))
		}
		return true // a Service is the first owner of its address: see reverseKey
	})
	return found
}
