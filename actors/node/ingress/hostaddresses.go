package ingress

import (
	"net/netip"
	"time"
)

// scanEvery is how often the host's addresses are read. A plugin may add one with the node's first pod.
const scanEvery = 2 * time.Second

// hostState follows the addresses that a CNI plugin gives the host, while there is something to serve.
type hostState struct {
	watched     bool // a CNI plugin assigns the addresses
	busy        bool // a scan is running, or the next is not due
	scannedOnce bool // a scan has ended
	failing     bool // the last scan failed
	addresses   []netip.Addr
}

type scanHost struct{}

func (scanHost) effect() {}

// scan starts reading the host's addresses, if that is needed and due.
func (s *state) scan() []effect {
	if !s.host.watched || s.host.busy || s.plan.Empty() {
		return nil
	}
	s.host.busy = true
	return []effect{scanHost{}}
}

// scanned keeps the previous addresses after a failure.
func (s *state) scanned(m scanned) (todo []effect) {
	h := &s.host
	if m.err == nil {
		h.addresses = m.addresses
	} else if !h.failing {
		todo = append(todo, warn{"cannot list the host's addresses in the pod network", m.err.Error()})
	}
	h.scannedOnce = true
	h.failing = m.err != nil
	return append(todo, wait{scanEvery, scanDue{}})
}
