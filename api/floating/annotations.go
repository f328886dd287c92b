package floating

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/clusternet"
)

// The Service annotations of MetalLB and kube-vip.
const (
	metalLB    = "metallb.io/"
	oldMetalLB = "metallb.universe.tf/"
	kubeVIP    = "kube-vip.io/"

	metalLBAddresses = "loadBalancerIPs"
	metalLBSharing   = "allow-shared-ip"
	kubeVIPAddresses = kubeVIP + "loadbalancerIPs"
)

// metalLBKey returns the key of a MetalLB annotation. The new prefix wins, even with an empty value.
func metalLBKey(svc *corev1.Service, name string) string {
	if _, ok := svc.Annotations[metalLB+name]; ok {
		return metalLB + name
	}
	return oldMetalLB + name
}

// annotatedAddress returns the address that an annotation of svc requests, and that annotation's key.
// Of a list, it returns the first item in the family. A malformed item counts as IPv4.
func annotatedAddress(svc *corev1.Service, f clusternet.Family) (address, key string) {
	for _, key := range []string{metalLBKey(svc, metalLBAddresses), kubeVIPAddresses} {
		if key != kubeVIPAddresses && svc.Spec.LoadBalancerIP != "" { // MetalLB does not accept both
			continue
		}
		for item := range strings.SplitSeq(svc.Annotations[key], ",") {
			item = strings.TrimSpace(item)
			a, _ := netip.ParseAddr(item)
			inFamily := a.Is6() == (f == clusternet.IPv6)
			if item != "" && inFamily && !a.IsUnspecified() { // 0.0.0.0 asks kube-vip for DHCP
				return canonical(item), key
			}
		}
	}
	return "", ""
}

// canonical returns the standard form of an address, and any other text unchanged.
func canonical(text string) string {
	if a, err := netip.ParseAddr(text); err == nil {
		return a.String()
	}
	return text
}

// usesAll reports whether every item of a list is one of the used addresses.
func usesAll(list string, used []string) bool {
	return !slices.ContainsFunc(strings.Split(list, ","), func(item string) bool { return !slices.Contains(used, canonical(strings.TrimSpace(item))) })
}

// AnnotationWarnings names the annotations of MetalLB and kube-vip on svc that the built-in load
// balancer does not follow.
func AnnotationWarnings(svc *corev1.Service, hasPool bool) (warnings []string) {
	if !api.WantsBuiltInBalancer(svc) {
		return nil
	}
	var used []string // the requested addresses that the built-in load balancer follows
	var field string  // the field or annotation that requests the first of them
	for _, r := range RequestsOf(svc) {
		if r.Address != "" {
			used = append(used, r.Address)
			field = cmp.Or(field, r.addressSource())
		}
	}
	for _, key := range slices.Sorted(maps.Keys(svc.Annotations)) {
		prefix, name, _ := strings.Cut(key, "/")
		isMetalLB := prefix+"/" == metalLB || prefix+"/" == oldMetalLB
		requestsAddress := key == kubeVIPAddresses || isMetalLB && name == metalLBAddresses
		allowsSharing := isMetalLB && name == metalLBSharing
		var text string
		switch {
		case !isMetalLB && prefix+"/" != kubeVIP, name == "ip-allocated-from-pool", name == "vipHost": // the add-ons write these two
			continue
		case isMetalLB && name == "address-pool":
			text = "ignores it, because the cluster has at most one pool; request an address with " + metalLB + metalLBAddresses
		case !requestsAddress && !allowsSharing:
			text = "ignores it; to leave the Service to an add-on, set spec.loadBalancerClass"
		case !hasPool:
			text = "ignores it and uses the nodes' addresses; set --address-pool on a server"
		case allowsSharing, usesAll(svc.Annotations[key], used): // the annotation is followed
			continue
		case len(used) == 0 && strings.TrimSpace(svc.Annotations[key]) == "": // it requests nothing
			continue
		case len(used) == 0:
			text = "does not use DHCP or families that the Service lacks, and chooses an address of the pool; specify one address for each of the Service's ipFamilies"
		default:
			text = fmt.Sprintf("uses only %q from %s; specify one address for each of the Service's ipFamilies, in one place", strings.Join(used, ","), field)
		}
		warnings = append(warnings, fmt.Sprintf("metadata.annotations[%s]: the built-in load balancer %s", key, text))
	}
	return warnings
}
