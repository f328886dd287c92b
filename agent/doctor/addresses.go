package doctor

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/agent/defaults"
	"github.com/troupe-sh/troupe/runtime/host"
)

// addressRange is one of the cluster's ranges.
type addressRange struct {
	name, flag, key string              // for messages: the range's name, its flag, and its key in the configuration file
	prefix, other   netip.Prefix        // this range, and the cluster's other range, which a replacement must avoid
	candidates      defaults.Candidates // the replacements to suggest
	changeable      bool                // a single node can change the range without losing data
}

// addresses looks for networks of the host that overlap the cluster's ranges.
func addresses(_ context.Context, e *examination) Finding {
	networks, err := e.Networks()
	if err != nil {
		return unknown(err)
	}
	ranges := []addressRange{
		{name: "pod", flag: "--pod-cidr", key: "podCIDR", prefix: e.PodCIDR, other: e.Services, candidates: defaults.Pods, changeable: true},
		{name: "Service", flag: "--service-cidr", key: "serviceCIDR", prefix: e.Services, other: e.PodCIDR, candidates: defaults.Services},
	}
	pods, services := e.PodCIDR.String(), e.Services.String()
	if e.Network.DualStack() {
		networks6, err := e.Networks6()
		if err != nil {
			return unknown(err)
		}
		networks = slices.Concat(networks, networks6)
		ranges = append(ranges, addressRange{name: "pod", flag: "--pod-cidr", prefix: e.Network.Pods6}, addressRange{name: "Service", flag: "--service-cidr", prefix: e.Network.Services6})
		pods += "," + e.Network.Pods6.String()
		services += "," + e.Network.Services6.String()
	}
	var found, remedies []string
	status := Warn
	for _, r := range ranges {
		n, severity := r.conflict(networks, e.Network.CNI)
		if severity == OK {
			continue
		}
		if severity == Fail {
			status = Fail
		}
		found = append(found, fmt.Sprintf("the host's %s overlaps the %s range %s", n, r.name, r.prefix))
		remedies = append(remedies, r.remedy(e.Role, networks))
	}
	if len(found) == 0 {
		return ok(fmt.Sprintf("no address or route of this host overlaps the pod range %s or the Service range %s", pods, services))
	}
	return Finding{Status: status, Found: strings.Join(found, "; ") + ", so hosts in the overlap can be unreachable", Remedy: strings.Join(remedies, "; ")}
}

// conflict returns the network with the most severe overlap. A route that is wider than the
// range is only a warning: the addresses in the overlap are probably unused. CNI plugins add
// routes and virtual interfaces within the range, which are no conflict.
func (r addressRange) conflict(networks []host.Network, cni bool) (worst host.Network, status Status) {
	status = OK
	for _, n := range networks {
		if !n.Prefix.Overlaps(r.prefix) {
			continue
		}
		withinRange := n.Prefix.Bits() >= r.prefix.Bits()
		switch {
		case cni && !n.Uplink && withinRange: // added by a CNI plugin
		case !n.Routed || withinRange:
			return n, Fail
		case status == OK:
			worst, status = n, Warn
		}
	}
	return worst, status
}

func (r addressRange) remedy(role Role, networks []host.Network) string {
	if r.prefix.Addr().Is6() && role == NewNode {
		return "start the agent with another IPv6 range in " + r.flag
	} else if r.prefix.Addr().Is6() {
		return fmt.Sprintf("renumber that network or remove its route; a cluster's IPv6 %s range cannot be changed", r.name)
	}
	free, _ := r.candidates.Free(networks, r.other)
	setting := fmt.Sprintf("%s %s (%s in the configuration file; the systemd service's is /etc/troupe/agent.yaml)", r.flag, cmp.Or(free, "FREE-RANGE"), r.key)
	switch {
	case role == NewNode:
		return "start the agent with " + setting
	case role == Member:
		return fmt.Sprintf("renumber that network or remove its route; a multi-node cluster's %s range can be set only when the cluster is created, with %s", r.name, r.flag)
	case r.changeable:
		return `run "troupe down" and start the agent with ` + setting + ", which restarts the pods and keeps all data"
	}
	return `renumber that network or remove its route; or run "troupe down --purge", which deletes the cluster's objects and images, and start the agent with ` + setting
}
