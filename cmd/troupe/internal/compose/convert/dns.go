package convert

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

// addNameService makes the service's names resolve to its pods, on all ports and whatever their health.
func (s *service) addNameService() {
	object := &corev1.Service{ObjectMeta: s.metadata(""), Spec: corev1.ServiceSpec{Selector: s.serviceLabels(), Ports: s.declaredPorts()}}
	aliases := s.aliases()
	if len(aliases) > 0 {
		object.Annotations = map[string]string{dockercompat.AliasesAnnotation: strings.Join(aliases, ",")}
	}
	if s.extension.stableIP && len(object.Spec.Ports) == 0 {
		s.failf("x-troupe.stable_ip", "forwards only known ports; list them in expose")
	}
	if s.sleeps() || s.extension.stableIP {
		// Only a cluster IP can hold connections and outlast a pod. A health check that called it would wait for its own success.
		own := slices.DeleteFunc(appendNew(aliases, s.name), func(name string) bool { return !isHostName(name) })
		s.pod.Spec.HostAliases = withHostNames(s.pod.Spec.HostAliases, "127.0.0.1", own...)
		s.clusterIPs.Insert(s.config.Name)
	} else {
		object.Spec.ClusterIP = corev1.ClusterIPNone
		object.Spec.PublishNotReadyAddresses = true
	}
	s.addSharedObject("v1", "Service", object)
}

// aliases returns the names under which Docker's DNS knows the service.
func (s *service) aliases() (valid []string) {
	names := sets.New(s.config.Name, s.config.Hostname, cmp.Or(s.config.ContainerName, s.project.Name+"-"+s.config.Name+"-1"))
	for _, network := range s.config.Networks {
		if network != nil {
			names.Insert(network.Aliases...)
		}
	}
	for _, other := range s.project.AllServices() {
		for _, link := range other.Links {
			if target, alias, _ := strings.Cut(link, ":"); target == s.config.Name {
				names.Insert(alias)
			}
		}
	}
	for _, name := range sets.List(names.Delete("")) {
		if dockercompat.ValidAlias(name) {
			valid = appendNew(valid, strings.ToLower(name))
		} else {
			s.warnf("networks", "%q is not a DNS name, and does not resolve; connect to %q", name, s.name)
		}
	}
	if len(valid) > dockercompat.MaxAliases {
		s.failf("networks", "the service has more than %d names; remove some aliases", dockercompat.MaxAliases)
	}
	return valid
}

// setResolver translates the container's host name, /etc/hosts and /etc/resolv.conf.
func (s *service) setResolver() {
	s.setHostname()
	for _, name := range sortedKeys(s.config.ExtraHosts) {
		for _, address := range s.config.ExtraHosts[name] {
			s.addExtraHost(strings.ToLower(name), address)
		}
	}
	if s.pod.Spec.HostNetwork {
		s.pod.Spec.DNSPolicy = corev1.DNSDefault
	}
	if len(s.config.DNSSearch)+len(s.config.DNSOpts) == 0 {
		return
	}
	config := &corev1.PodDNSConfig{Searches: s.config.DNSSearch}
	for _, entry := range s.config.DNSOpts {
		option := corev1.PodDNSConfigOption{Name: entry}
		if name, value, found := strings.Cut(entry, ":"); found {
			option = corev1.PodDNSConfigOption{Name: name, Value: &value}
		}
		config.Options = append(config.Options, option)
	}
	s.pod.Spec.DNSConfig = config
}

func (s *service) setHostname() {
	const maxLength = 64 // Linux's limit
	switch name := s.config.Hostname; {
	case name == "":
	case s.pod.Spec.HostNetwork:
		s.warnf("hostname", "ignored; a pod on the host's network has the node's name")
	case isHostName(name) && len(name) <= maxLength:
		s.pod.Spec.HostnameOverride = &name
	default:
		s.pod.Spec.HostnameOverride = new(Name(name))
		s.warnf("hostname", "becomes %q, because a pod's host name must be a DNS name in lower case", Name(name))
	}
}

func (s *service) addExtraHost(name, address string) {
	const key = "extra_hosts"
	if address == "host-gateway" {
		address = s.options.NodeAddress
		if address == "" {
			report := s.warnf // many files add this entry only in case the user needs it
			if s.mentions(name) {
				report = s.failf
			}
			report(key, "%s does not resolve, because the node is unknown; replace host-gateway with its address, or run the command there", name)
			return
		}
	}
	parsed, err := netip.ParseAddr(address)
	if err != nil || !isHostName(name) {
		s.failf(key, "%s=%s is invalid; use a DNS name without underscores, and an IP address", name, address)
		return
	}
	s.pod.Spec.HostAliases = withHostNames(s.pod.Spec.HostAliases, parsed.String(), name)
}

// mentions reports whether the service's command or variables contain text.
func (s *service) mentions(text string) bool {
	values := slices.Concat(s.config.Environment.ToMapping().Values(), []string(s.config.Entrypoint), []string(s.config.Command))
	return strings.Contains(strings.Join(values, " "), text)
}

// withHostNames keeps one entry for each address, as server-side apply requires.
func withHostNames(aliases []corev1.HostAlias, address string, names ...string) []corev1.HostAlias {
	i := slices.IndexFunc(aliases, func(alias corev1.HostAlias) bool { return alias.IP == address })
	if i < 0 {
		return append(aliases, corev1.HostAlias{IP: address, Hostnames: names})
	}
	aliases[i].Hostnames = append(aliases[i].Hostnames, names...)
	return aliases
}

func isHostName(name string) bool { return len(validation.IsDNS1123Subdomain(name)) == 0 }
