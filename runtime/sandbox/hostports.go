package sandbox

import (
	"errors"
	"io/fs"
	"slices"

	"github.com/troupe-sh/troupe/runtime/container"
)

// syncHostPorts sets the host port rules of a sandbox to those in r, its stored state. If r has no ports, the rules are deleted.
func (s *Store) syncHostPorts(r record) error {
	ports := r.Spec.HostPorts
	handledByPlugin := r.Plugins != nil && r.Plugins.HostPorts
	if r.Spec.HostNetwork || handledByPlugin {
		ports = nil
	}
	// If a host process serves DNS at 127.0.0.1, a pod's host port 53 must leave that address alone.
	publishesDNS := slices.ContainsFunc(ports, func(p container.HostPort) bool { return p.HostPort == dnsPort })
	resolver := publishesDNS && hostHasResolver()
	// Lead installs the rules that forward the ports to the pod, replacing its earlier ones.
	err := s.config.HostPorts.Lead(container.Published{
		Pod: r.Spec.ID, Addr: r.Addr, Addr6: r.Addr6, CNI: s.config.CNI.ConfDir != "", Ports: ports, DNS: s.network().DNS, HostResolver: resolver,
	})
	if err != nil || !slices.ContainsFunc(ports, reachableFromLoopback) {
		return err
	}
	if err := s.routeLocalnet(r); err != nil {
		s.config.Log.Warn("cannot make a pod's host ports reachable from 127.0.0.1", "sandbox", r.Spec.ID, "error", err)
	}
	return nil
}

// routeLocalnet lets packets from 127.0.0.1 leave through the link that leads to a pod. That must be the pod's
// veth or its bridge: on another link, it would expose the host's loopback listeners to the network.
func (s *Store) routeLocalnet(r record) error {
	routes, err := s.host.RouteGet(r.Addr.AsSlice())
	if err != nil || len(routes) == 0 {
		return err
	}
	link, err := s.host.LinkByIndex(routes[0].LinkIndex)
	if err != nil {
		return err
	}
	if r.Plugins != nil && s.config.CNI.ConfDir != "" {
		peer, err := s.host.LinkByIndex(r.Plugins.HostLink)
		isVethOrItsBridge := err == nil && (peer.Attrs().Index == link.Attrs().Index || peer.Attrs().MasterIndex == link.Attrs().Index)
		if !isVethOrItsBridge {
			return nil
		}
	} else if link.Attrs().Name != HostLink(r.Spec.ID) {
		return nil
	}
	return setSysctl("net/ipv4/conf/"+link.Attrs().Name+"/route_localnet", "1")
}

func reachableFromLoopback(p container.HostPort) bool {
	return !p.HostIP.IsValid() || p.HostIP.IsUnspecified() || p.HostIP.IsLoopback()
}

// restoreHostPorts restores a sandbox's rules, unless it is being changed or removed.
func (s *Store) restoreHostPorts(id string) {
	unlock, _ := s.sandboxLocks.tryLock(id)
	if unlock == nil {
		return
	}
	defer unlock()
	rec, _, err := s.readRecord(id)
	attachIncomplete := rec.Plugins != nil && !rec.Plugins.Done
	if errors.Is(err, fs.ErrNotExist) || attachIncomplete {
		return
	}
	if err == nil {
		err = s.syncHostPorts(rec)
	}
	if err != nil {
		s.config.Log.Warn("cannot set up a pod's host ports; they may be unreachable", "sandbox", id, "error", err)
	}
}
