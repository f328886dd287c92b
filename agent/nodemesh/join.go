package nodemesh

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/netproxy/meshplan"
	"github.com/troupe-sh/troupe/netproxy/wireguard"
)

// This file tests WireGuard connectivity during a join. The server adds the new node's key as a temporary
// peer (Expect) and waits for a handshake, which the new node initiates (Greet).

const (
	greetEvery    = 2 * time.Second // for each endpoint of the server
	handshakePoll = 50 * time.Millisecond
)

// Expect implements [join.ServerMesh].
func (m *Mesh) Expect(key mesh.Key) (mesh.Announcement, error) {
	own, ok := m.announcementToPublish()
	if !ok {
		return own, errors.New("the server's WireGuard interface is not up")
	}
	m.mu.Lock()
	m.plan.AddGuest(time.Now(), key)
	m.mu.Unlock()
	wake(m.wakeDevice)
	return own, nil
}

// AwaitHandshake implements [join.ServerMesh].
func (m *Mesh) AwaitHandshake(ctx context.Context, key mesh.Key) error {
	for {
		m.mu.Lock()
		done := m.handshakes[key]
		m.mu.Unlock()
		if done {
			return nil
		}
		wake(m.wakeDevice) // the device loop updates m.handshakes
		if !lifecycle.Sleep(ctx, handshakePoll) {
			return ctx.Err()
		}
	}
}

// Greet implements [join.NodeMesh]. It tries the server's endpoints in turn, on a temporary interface,
// until a handshake succeeds. stop removes the interface.
func (m *Mesh) Greet(server mesh.Announcement, addr netip.Addr) (stop func(), err error) {
	device, err := wireguard.Open(m.deviceConfig())
	if err != nil {
		return nil, errors.Join(err, wireguard.Remove(m.config.Settings.RunDir))
	}
	endpoints := []netip.AddrPort{netip.AddrPortFrom(addr, server.Port)}
	for _, text := range server.Endpoints { // a router can forward another port
		e, err := mesh.ParseEndpoint(text, server.Port)
		if err != nil {
			continue
		}
		otherAddress := e.Addr.IsValid() && e.Addr != addr
		if e.Port != server.Port || otherAddress {
			endpoints = append(endpoints, netip.AddrPortFrom(cmp.Or(e.Addr, addr), e.Port))
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var greeting sync.WaitGroup
	greeting.Go(func() {
		for turn := 0; ctx.Err() == nil; turn++ {
			if peers, err := device.Peers(); err == nil && !peers[server.PublicKey].Handshake.IsZero() {
				return
			}
			// Removing and adding the peer makes WireGuard start a new handshake immediately.
			recreatePeer := meshplan.Change{Key: server.PublicKey, Remove: true, Add: true, Endpoint: endpoints[turn%len(endpoints)]}
			// After an error there is no handshake, which the server reports.
			_ = device.Apply([]meshplan.Change{recreatePeer})
			lifecycle.Sleep(ctx, greetEvery)
		}
	})
	return func() {
		cancel()
		greeting.Wait()
		if err := errors.Join(device.Close(), wireguard.Remove(m.config.Settings.RunDir)); err != nil {
			m.config.Log.Warn("cannot remove the WireGuard interface after the join", "error", err)
		}
	}, nil
}

// Joined implements [join.NodeMesh].
func (m *Mesh) Joined(t mesh.Topology) error {
	m.adoptTopology(t, true) // even if it is older than the known one
	_, err := m.save()
	return err
}
