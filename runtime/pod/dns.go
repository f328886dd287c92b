package pod

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/kubernetes/pkg/apis/core/validation"

	"github.com/troupe-sh/troupe/runtime/container"
)

// DNS returns a pod's resolver configuration on node m, following its dnsPolicy as kubelet does.
// omitted has kubelet's warnings for the entries that exceed the limits of resolv.conf.
func DNS(p *corev1.Pod, m Machine) (d container.DNS, omitted []string) {
	if p.Spec.DNSPolicy != corev1.DNSNone {
		hostDNS := m.dns()
		d = container.DNS{Servers: slices.Clone(hostDNS.Servers), Options: slices.Clone(hostDNS.Options)}
		for _, s := range hostDNS.Searches {
			if s = strings.TrimSuffix(s, "."); s != "" {
				d.Searches = append(d.Searches, s)
			}
		}
		// A pod cannot reach the host's loopback, but the cluster DNS forwards to it.
		if !p.Spec.HostNetwork && m.ClusterDNS.IsValid() && onlyLoopback(d.Servers) {
			d.Servers = []string{m.ClusterDNS.String()}
		}
	}
	if clusterFirst(p) && m.ClusterDNS.IsValid() {
		svc := "svc." + m.ClusterDomain
		d.Servers = []string{m.ClusterDNS.String()}
		d.Searches = union([]string{p.Namespace + "." + svc, svc, m.ClusterDomain}, d.Searches)
		d.Options = []string{"ndots:5"}
	}
	if c := p.Spec.DNSConfig; c != nil {
		d.Servers = union(d.Servers, c.Nameservers)
		d.Searches = union(d.Searches, c.Searches)
		d.Options = mergeOptions(d.Options, c.Options)
	}
	return applyDNSLimits(d)
}

// onlyLoopback reports whether there are servers, and all of them have loopback addresses.
func onlyLoopback(servers []string) bool {
	return len(servers) > 0 && !slices.ContainsFunc(servers, func(s string) bool {
		a, err := netip.ParseAddr(s)
		return err != nil || !a.IsLoopback()
	})
}

// clusterFirst reports whether a pod uses the cluster DNS. A hostNetwork pod must opt in.
func clusterFirst(p *corev1.Pod) bool {
	switch p.Spec.DNSPolicy {
	case corev1.DNSClusterFirstWithHostNet:
		return true
	case corev1.DNSClusterFirst, "":
		return !p.Spec.HostNetwork
	}
	return false
}

// mergeOptions adds b to a, replacing options of the same name.
func mergeOptions(a []string, b []corev1.PodDNSConfigOption) []string {
	for _, o := range b {
		a = slices.DeleteFunc(a, func(old string) bool {
			name, _, _ := strings.Cut(old, ":")
			return name == o.Name
		})
		text := o.Name
		if o.Value != nil && *o.Value != "" {
			text += ":" + *o.Value
		}
		a = append(a, text)
	}
	return a
}

func union(a, b []string) []string {
	for _, s := range b {
		if !slices.Contains(a, s) {
			a = append(a, s)
		}
	}
	return a
}

// applyDNSLimits enforces the limits of resolver libraries: 3 servers, and 32 search domains of
// 2,048 characters in total. It also drops overlong domains, which make some libraries abort.
func applyDNSLimits(d container.DNS) (fits container.DNS, omitted []string) {
	fits = d
	if len(d.Servers) > validation.MaxDNSNameservers {
		fits.Servers = d.Servers[:validation.MaxDNSNameservers]
		omitted = append(omitted, "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: "+strings.Join(fits.Servers, " "))
	}
	maxSearches := min(len(d.Searches), validation.MaxDNSSearchPaths)
	fits.Searches = slices.Clone(d.Searches[:maxSearches])
	fits.Searches = slices.DeleteFunc(fits.Searches, func(s string) bool {
		return len(s) > utilvalidation.DNS1123SubdomainMaxLength
	})
	for len(strings.Join(fits.Searches, " ")) > validation.MaxDNSSearchListChars {
		fits.Searches = fits.Searches[:len(fits.Searches)-1]
	}
	if len(fits.Searches) < len(d.Searches) {
		omitted = append(omitted, fmt.Sprintf("Search Line limits were exceeded, some search paths have been omitted, the applied search line is: %s", strings.Join(fits.Searches, " ")))
	}
	return fits, omitted
}
