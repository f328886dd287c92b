package sandbox

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/vishvananda/netlink"

	"github.com/troupe-sh/troupe/runtime/container"
)

// AddIPv6 gives a sandbox that predates the node's IPv6 pod CIDR its IPv6 address, while its containers run.
func (s *Store) AddIPv6(_ context.Context, id string) (container.Sandbox, error) {
	if !validID(id) {
		return container.Sandbox{}, fmt.Errorf("sandbox ID %q: %w", id, container.ErrInvalid)
	}
	defer s.sandboxLocks.lock(id)()
	rec, _, err := s.readRecord(id)
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && !s.ready(rec):
		err = container.ErrNotReady
	case err == nil && s.podNetwork.lacksIPv6(rec):
		err = s.addIPv6(&rec, s.network())
	}
	if err != nil {
		return container.Sandbox{}, fmt.Errorf("add an IPv6 address to sandbox %s: %w", id, err)
	}
	return s.toSandbox(rec, true), nil
}

func (s *Store) addIPv6(r *record, n network) error {
	r.Addr6 = n.IPv6Of(r.Addr)
	err := s.inPod(r.Spec.ID, func(pod *netlink.Handle) error {
		eth, err := pod.LinkByName(podLink)
		if err != nil {
			return fmt.Errorf("link %s: %w", podLink, err)
		}
		return addPodAddress(pod, eth, r.Addr6, *r, n, pod.RouteAdd) // a default route of the pod's own stays
	})
	if err != nil {
		return err
	}
	if err := s.podNetwork.setUpHost(*r, n); err != nil {
		return err
	}
	if len(r.Spec.HostPorts) > 0 {
		if err := s.syncHostPorts(*r); err != nil {
			return err
		}
	}
	if err := s.appendHostsEntry(*r, r.Addr6); err != nil {
		return err
	}
	return s.writeRecord(*r)
}
