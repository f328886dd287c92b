package policies

import (
	"errors"
	"io/fs"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/netproxy/policyset"
)

// With CNI plugins, a pod's traffic can bypass the NetworkPolicy filter. This file tracks the inspections of
// each pod's network interface (its link), which detect that.

// links has the latest inspection of each pod's interface. A nil map ignores all pods.
type links map[types.UID]inspection

// inspection is a call of [netproxy.LinkFilter.Inspect] and its result.
type inspection struct {
	uid       types.UID
	addrs     [2]netip.Addr  // by IP family
	unlisted6 netip.Addr     // see [policyset.Link]
	needed    bool           // an inspection is due
	link      policyset.Link // the last that was found, so that a pod cannot shed its rules by hiding its interface
	err       error
}

// add queues a pod for inspection, and forgets any earlier pod with the same IPv4 address. ipv6 is the sandbox's
// address, which addrs lacks in an IPv4 cluster.
func (all links) add(uid types.UID, addrs [2]netip.Addr, ipv6 netip.Addr) {
	if all == nil {
		return
	}
	// Another pod can have this address only if it is gone and its pod.Release was lost.
	maps.DeleteFunc(all, func(other types.UID, i inspection) bool {
		return other != uid && i.addrs[clusternet.IPv4] == addrs[clusternet.IPv4]
	})
	i := all[uid]
	i.uid = uid
	i.addrs = addrs
	if !addrs[clusternet.IPv6].IsValid() {
		i.unlisted6 = ipv6
	}
	i.needed = true
	all[uid] = i
}

func (all links) markDue() {
	for uid, i := range all {
		i.needed = true
		all[uid] = i
	}
}

func (all links) takeDue() (due []inspection) {
	for uid, i := range all {
		if i.needed {
			i.needed = false
			all[uid] = i
			due = append(due, i)
		}
	}
	return due
}

// record stores the results for the pods that still exist.
func (all links) record(results []inspection) {
	for _, result := range results {
		if i, ok := all[result.uid]; ok {
			i.err = result.err
			if result.link.Index == i.link.Index { // a pod that changes these addresses does not get to own the new ones
				result.link.MAC, result.link.LinkLocal = i.link.MAC, i.link.LinkLocal
			}
			if result.link.Name != "" {
				i.link = result.link
			}
			all[i.uid] = i
		}
	}
}

// bindings returns the known links, sorted by name, with their isolation and exemption.
func (all links) bindings(ipv4 *policyset.Rules, exempt []string) (bound []policyset.Link) {
	for _, i := range all {
		if i.link.Name != "" {
			link := i.link.Bind(ipv4)
			link.Unlisted6 = i.unlisted6
			link.Exempt = slices.Contains(exempt, string(i.uid))
			bound = append(bound, link)
		}
	}
	slices.SortFunc(bound, func(a, b policyset.Link) int { return strings.Compare(a.Name, b.Name) })
	return bound
}

// problem returns one of the inspection errors, preferably that of a pod that a NetworkPolicy selects. The choice
// is stable. fs.ErrNotExist does not count, because it means that the pod's network has been removed.
func (all links) problem(selected func(types.UID) bool) (text string, isSelected bool) {
	for uid, i := range all {
		if i.err == nil || errors.Is(i.err, fs.ErrNotExist) {
			continue
		}
		candidate, candidateSelected := i.err.Error(), selected(uid)
		outranks := candidateSelected && !isSelected
		winsTie := candidateSelected == isSelected && candidate < text
		if text == "" || outranks || winsTie {
			text, isSelected = candidate, candidateSelected
		}
	}
	return text, isSelected
}
