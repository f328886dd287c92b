package sandbox

import (
	"errors"
	"io/fs"

	"github.com/vishvananda/netlink"

	"github.com/troupe-sh/troupe/runtime/container"
)

// checkSources makes the host drop the IPv4 packets and ARP requests that a pod sends from other addresses. The link has
// no address, so the check is strict even if the setting for all links is loose. It costs nothing: with routing rules,
// the kernel looks up each packet's source anyway. IPv6 has no such setting, and uses an nftables rule.
func checkSources(link netlink.Link) error {
	const strict, loose = "1", "2"
	key := "net/ipv4/conf/" + link.Attrs().Name + "/rp_filter"
	if link.Attrs().Group != container.ExemptLinkGroup {
		return setSysctl(key, strict)
	}
	// systemd applies the host's sysctl files to each new link, possibly after the link became exempt.
	if value, err := sysctl(key); err != nil || value != strict {
		return err
	}
	return setSysctl(key, loose)
}

// restoreSourceChecks applies the settings that protect the host from a running pod. The host's sysctl files can
// overwrite them, and an earlier release may have created the link.
func (s *Store) restoreSourceChecks(id string) {
	name := HostLink(id)
	link, err := s.host.LinkByName(name)
	if err == nil {
		err = checkSources(link)
	}
	if err == nil {
		err = setSysctl(ipv6Conf+name+"/accept_ra", "0")
	}
	missing := errors.Is(err, fs.ErrNotExist) || isLinkNotFound(err) // the pod has no such link, or the kernel no IPv6
	if err != nil && !missing {
		s.config.Log.Warn("cannot restrict a pod to its own addresses", "sandbox", id, "error", err)
	}
}
