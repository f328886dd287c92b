package convert

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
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
		// This cluster IP forwards only to ready pods. A health check that called it would wait for its own success.
		own := slices.DeleteFunc(appendNew(aliases, s.name), func(name string) bool { return !isHostName(name) })
		s.pod.Spec.HostAliases = withHostNames(s.pod.Spec.HostAliases, "127.0.0.1", own...)
		s.clusterIPs.Insert(s.config.Name)
	} else {
		object.Spec.ClusterIP = corev1.ClusterIPNone
		object.Spec.PublishNotReadyAddresses = true
		s.addStableAddress(object)
	}
	s.addSharedObject("v1", "Service", object)
}

// addStableAddress adds a Service whose cluster IP outlasts the pods, and makes the headless Service's names resolve
// to it. Nodes that cannot forward all of its ports still respond with the pods' addresses.
func (s *service) addStableAddress(headless *corev1.Service) {
	if s.pod.Spec.HostNetwork || s.runsOnce() || s.extension.podIP {
		return
	}
	// The API requires a port. The listed ones also keep working for running clients after a downgrade.
	const maxListed, discardPort = 16, 9
	ports := headless.Spec.Ports[:min(len(headless.Spec.Ports), maxListed)]
	if len(ports) == 0 {
		ports = []corev1.ServicePort{servicePort(corev1.ProtocolTCP, discardPort, discardPort)}
	}
	stable := &corev1.Service{ObjectMeta: s.metadata("-stable-ip"), Spec: corev1.ServiceSpec{
		Type: corev1.ServiceTypeClusterIP, Selector: s.serviceLabels(), Ports: ports, PublishNotReadyAddresses: true,
	}}
	metav1.SetMetaDataAnnotation(&stable.ObjectMeta, dockercompat.AllPortsAnnotation, "true")
	s.addSharedObject("v1", "Service", stable)
	// The name of several replicas lists them all. The cluster IP remains for the clients that already have it.
	if s.config.GetScale() <= 1 {
		metav1.SetMetaDataAnnotation(&headless.ObjectMeta, dockercompat.StableAddressAnnotation, stable.Name)
	}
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
		address = s.home.Address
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
