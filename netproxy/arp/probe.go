package arp

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api/floating"
)

// A target is unreachable after probeAttempts requests, probeInterval apart. The target's kernel
// replies, so its load does not matter, and a pause of this process only delays the result.
const (
	probeAttempts = 7
	probeInterval = 100 * time.Millisecond
)

// probe is one call of [Host.Probe]. Host.mu guards its maps.
type probe struct {
	pending  map[netip.Addr]attachment // the targets that have not replied, each with the interface that reaches it
	answered map[netip.Addr]net.HardwareAddr
	done     chan struct{} // closed when nothing is pending
}

func (p *probe) recordReply(sender netip.Addr, mac net.HardwareAddr) {
	if _, ok := p.pending[sender]; !ok {
		return
	}
	p.answered[sender] = mac
	delete(p.pending, sender)
	if len(p.pending) == 0 {
		close(p.done)
	}
}

// Probe sends ARP requests or neighbor solicitations to the targets until all have answered, for at most 700 ms.
// Targets outside this host's subnets have the zero result, and those on an interface without
// carrier are omitted.
func (h *Host) Probe(ctx context.Context, targets []netip.Addr) (map[netip.Addr]floating.ProbeResult, error) {
	all, err := listAttachments(familiesOf(targets)...)
	if err != nil {
		return nil, err
	}
	results := map[netip.Addr]floating.ProbeResult{}
	p := &probe{pending: map[netip.Addr]attachment{}, answered: map[netip.Addr]net.HardwareAddr{}, done: make(chan struct{})}
	for _, target := range targets {
		if at, ok := all.containing(target); !ok {
			results[target] = floating.ProbeResult{}
		} else if at.hasCarrier() {
			isLocal := slices.ContainsFunc(all, func(at attachment) bool { return at.prefix.Addr() == target })
			results[target] = floating.ProbeResult{Subnet: at.prefix.Masked(), Answered: isLocal}
			if !isLocal {
				p.pending[target] = at
			}
		}
	}
	if len(p.pending) == 0 {
		return results, nil
	}
	h.mu.Lock()
	h.probes[p] = true
	knownMACs := h.macs
	h.mu.Unlock()

	err = h.sendRequests(ctx, p, knownMACs)

	h.mu.Lock()
	delete(h.probes, p)
	h.macs = p.answered
	h.mu.Unlock()
	if err != nil {
		return nil, err
	}
	for target := range p.answered {
		results[target] = floating.ProbeResult{Subnet: results[target].Subnet, Answered: true}
	}
	return results, nil
}

// sendRequests sends the requests. The first is unicast if the target is known, so that healthy
// nodes cause no broadcasts.
func (h *Host) sendRequests(ctx context.Context, p *probe, knownMACs map[netip.Addr]net.HardwareAddr) error {
	for attempt := range probeAttempts {
		h.mu.Lock()
		pending := maps.Clone(p.pending)
		h.mu.Unlock()
		for target, at := range pending {
			frame, to, err := protocolOf(target).request(at.HardwareAddr, at.prefix.Addr(), target)
			if attempt == 0 && knownMACs[target] != nil {
				to = knownMACs[target]
			}
			if err == nil {
				err = h.send(at, to, frame)
			}
			if err != nil {
				return fmt.Errorf("probe %s: %w", target, err)
			}
		}
		select {
		case <-p.done:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(probeInterval):
		}
	}
	return nil
}
