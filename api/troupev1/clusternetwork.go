package troupev1

import (
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// ClusterNetworks is the resource in the key of the [ClusterNetwork] object.
const ClusterNetworks = "clusternetworks." + Group

// ClusterNetworkName is the name of a cluster's only [ClusterNetwork].
const ClusterNetworkName = "default"

// ClusterNetwork stores the network options that all nodes share. A cluster has one if it is
// dual-stack, or if CNI plugins provide its pod network.
type ClusterNetwork = Object[ClusterNetworkSpec]

// ClusterNetworkSpec is the stored form of [clusternet.Options], and the progress of turning IPv6 on.
type ClusterNetworkSpec struct {
	CNI          bool     `json:"cni,omitempty" doc:"CNI plugins provide the pod network."`
	PodCIDR6     string   `json:"podCIDR6,omitempty" doc:"The IPv6 range of all pods. It never changes once it is set."`
	ServiceCIDR6 string   `json:"serviceCIDR6,omitempty" doc:"The IPv6 range of the cluster IPs of Services. It never changes once it is set."`
	Restarting   []string `json:"restarting,omitempty" doc:"The nodes whose agents restart now to turn IPv6 on."`
}

// Options returns the options of a valid spec.
func (s ClusterNetworkSpec) Options() clusternet.Options {
	o := clusternet.Options{CNI: s.CNI}
	// An empty range fails to parse, which leaves the zero Prefix.
	o.Pods6, _ = netip.ParsePrefix(s.PodCIDR6)
	o.Services6, _ = netip.ParsePrefix(s.ServiceCIDR6)
	return o
}

// SetOptions stores o in the spec.
func (s *ClusterNetworkSpec) SetOptions(o clusternet.Options) {
	s.CNI = o.CNI
	s.PodCIDR6, s.ServiceCIDR6 = "", ""
	if o.DualStack() {
		s.PodCIDR6, s.ServiceCIDR6 = o.Pods6.String(), o.Services6.String()
	}
}

// DeepCopy implements [Spec].
func (s ClusterNetworkSpec) DeepCopy() ClusterNetworkSpec {
	s.Restarting = slices.Clone(s.Restarting)
	return s
}

// Validate implements [Spec].
func (s ClusterNetworkSpec) Validate(path *field.Path) (errs field.ErrorList) {
	if s.PodCIDR6 == "" && s.ServiceCIDR6 == "" {
		return nil
	}
	check := func(name, text string) {
		if p, err := netip.ParsePrefix(text); err != nil || !p.Addr().Is6() {
			errs = append(errs, field.Invalid(path.Child(name), text, "must be an IPv6 CIDR range"))
		}
	}
	check("podCIDR6", s.PodCIDR6)
	check("serviceCIDR6", s.ServiceCIDR6)
	return errs
}

// Columns implements [Spec].
func (s ClusterNetworkSpec) Columns() []Column {
	network := "builtin"
	if s.CNI {
		network = "cni"
	}
	return []Column{{"Pod Network", network}, {"IPv6 Pods", s.PodCIDR6}, {"IPv6 Services", s.ServiceCIDR6}, {"Restarting", strings.Join(s.Restarting, ",")}}
}
