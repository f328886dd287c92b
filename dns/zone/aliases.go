package zone

import (
	"slices"
	"strings"

	"github.com/miekg/dns"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

// These limits bound the work for a query of one alias.
const (
	maxServicesPerAlias  = 16
	maxAddressesPerAlias = 256
)

// aliasKeys returns the keys of o, which may be nil, in Zone.aliases.
func aliasKeys(o *corev1.Service) (keys [][]byte) {
	if o != nil {
		for _, alias := range dockercompat.Aliases(o.Annotations) {
			keys = append(keys, key(o.Namespace, alias+"/"+o.Name))
		}
	}
	return keys
}

// lookupInNamespace looks up name, whose labels before the namespace's domain are path.
func (z *Zone) lookupInNamespace(namespace, path, name string) nameRecords {
	if n, taken := z.lookupService(namespace, path); taken {
		return n
	}
	services := z.servicesWithAlias(namespace, path)
	if len(services) == 0 {
		return nameRecords{}
	}
	return z.aliasRecords(name, services)
}

func (z *Zone) servicesWithAlias(namespace, alias string) (services []*service) {
	treesOf(z).aliases.Root().WalkPrefix(key(namespace, alias+"/"), func(_, serviceKey []byte) bool {
		s, _ := treesOf(z).services.Get(serviceKey) // setService keeps both trees consistent
		services = append(services, s)
		return len(services) == maxServicesPerAlias
	})
	if len(services) == 0 || z.hidesService(alias) {
		return nil
	}
	return services
}

// lookupService looks up the names that Kubernetes defines. A Service's own name is taken even without records.
func (z *Zone) lookupService(namespace, path string) (n nameRecords, taken bool) {
	rest, name := cutLastLabel(path)
	s, ok := treesOf(z).services.Get(key(namespace, name))
	if !ok || s.object == nil {
		return n, false
	}
	n = z.findInService(s, rest)
	n.pending = rest == "" && !n.exists && s.object.Annotations[dockercompat.AliasesAnnotation] != ""
	return n, n.exists || rest == ""
}

// hidesService reports whether an alias, such as kubernetes.default, is a name that pods would otherwise find later in
// their search path.
func (z *Zone) hidesService(alias string) bool {
	domain := strings.TrimSuffix(z.apex, ".")
	return slices.ContainsFunc([]string{"", ".svc", ".svc." + domain}, func(suffix string) bool {
		path, namespace := cutLastLabel(strings.TrimSuffix(alias, suffix))
		_, taken := z.lookupService(namespace, path)
		return taken
	})
}

// aliasRecords returns the Services' addresses under the alias's name. A CNAME could refer to only one Service.
func (z *Zone) aliasRecords(name string, services []*service) (n nameRecords) {
	for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA} {
		for _, s := range services {
			records := z.findInService(s, "").records(qtype)
			for _, r := range records[:min(len(records), maxAddressesPerAlias-len(n.rrs))] {
				r = dns.Copy(r)
				r.Header().Name = name
				n.rrs = append(n.rrs, r)
			}
		}
	}
	n.rrs = dns.Dedup(n.rrs, nil)
	n.exists = len(n.rrs) > 0
	n.pending = !n.exists
	return n
}
