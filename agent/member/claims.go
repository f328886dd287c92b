package member

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/google/uuid"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/node/heartbeat"
	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// A disk can be moved or cloned, so two hosts can have the same node's key and machine ID. A claim (see
// package identity) binds the node's identity to one host's address, and its generation grows with each
// move. The host with the latest claim is the holder; any other is a superseded copy. This file records
// claims, and rejects the traffic of superseded copies.

// leaderTimeout bounds the part of a response that needs a leader.
const leaderTimeout = 2 * time.Second

func (c *Cluster) tlsAddress() string { return c.listenAddress(c.settings.Port) }

// hostAddress returns the TLS address that this host claims. Without a mesh it equals tlsAddress.
func (c *Cluster) hostAddress() string { return c.settings.WithPort(c.address).String() }

// meshedAddress returns the TLS address of a node whose agent listens in the WireGuard mesh; otherwise "".
func (c *Cluster) meshedAddress(name, machine string) string {
	if n := c.nodeObject(name, machine); n != nil && mesh.Meshed(n) {
		return api.AddressOf(n)
	}
	return ""
}

// nodeObject returns the replica's Node of that name and machine ID; nil if there is none.
func (c *Cluster) nodeObject(name, machine string) *corev1.Node {
	if node := journal.GetOrSkip[*corev1.Node](c.Hub(), "", name); node != nil && node.Annotations[pki.MachineAnnotation] == machine {
		return node
	}
	return nil
}

// publishedClaim returns a node's claim according to the replica.
func (c *Cluster) publishedClaim(name, machine string) identity.Claim {
	n := c.nodeObject(name, machine)
	if n == nil {
		return identity.Claim{}
	}
	return identity.Latest(identity.Claim{Address: api.AddressOf(n)}, identity.ParseClaim(n.Annotations[api.AddressClaimAnnotation]))
}

// latestClaim returns the latest known claim for a node's identity.
func (c *Cluster) latestClaim(name, machine string) identity.Claim {
	return identity.Latest(c.publishedClaim(name, machine), c.identity.State().Claims[machine])
}

// holderAddresses returns the TLS addresses at which the holder of a node's identity may respond.
func (c *Cluster) holderAddresses(name, machine string) (addresses []string) {
	if n := c.nodeObject(name, machine); n != nil {
		if a, ok := mesh.AnnouncementOf(n); ok && len(a.API) > 0 {
			addresses = append(addresses, a.API[len(a.API)-1].String())
		}
	}
	addresses = append(addresses, c.latestClaim(name, machine).Address, c.meshedAddress(name, machine))
	return slices.DeleteFunc(slices.Compact(addresses), func(address string) bool { return address == "" })
}

// movedTo returns the address that a node has claimed. It is invalid if the node has never moved,
// or is reached at its mesh address.
func (c *Cluster) movedTo(name, machine string) (at netip.AddrPort) {
	if holder := c.latestClaim(name, machine); holder.Generation > 0 && c.meshedAddress(name, machine) == "" {
		at, _ = netip.ParseAddrPort(holder.Address)
	}
	return at
}

// admit rejects a superseded copy of a node by the claim that it has presented. Without one, as
// before a dial or from an earlier release, only the address can reveal such a copy.
func (c *Cluster) admit(name, machine, address, claim string) error {
	holder := c.latestClaim(name, machine)
	if holder.Generation == 0 { // the node has never moved
		return nil
	}
	var admitted bool
	if presented := identity.ParseClaim(claim); presented.Address != "" {
		admitted, address = holder.AdmitsClaim(presented), presented.Address
	} else {
		n := c.nodeObject(name, machine)
		admitted = holder.Admits(address) || n != nil && mesh.IsAddress(n, address)
	}
	if !admitted {
		return fmt.Errorf("node %s has moved to %s, so the host at %s is an outdated copy", name, holder.Address, address)
	}
	return nil
}

// admitMember rejects the actor messages, and thus the heartbeats and writes, of a superseded copy. A worker
// node learns of moves late, from its replica, so it rejects only a claim that it knows to be superseded.
func (c *Cluster) admitMember(who pki.Identity, actorAddress, claim string) error {
	if !c.IsServer() {
		superseded := claim != "" && c.latestClaim(who.Node, who.Machine).Supersedes(identity.ParseClaim(claim))
		if !superseded {
			return nil
		}
	}
	return c.admit(who.Node, who.Machine, tlsAddressOf(actorAddress), claim)
}

// tlsAddressOf returns the TLS address that belongs to an address for actor messages; "" if that is invalid.
func tlsAddressOf(actorAddress string) string {
	at, err := netip.ParseAddrPort(actorAddress)
	if err != nil {
		return ""
	}
	return netip.AddrPortFrom(at.Addr(), at.Port()-1).String() // the actor port is the TLS port plus one
}

// admitServer rejects the Raft messages of a superseded copy.
func (c *Cluster) admitServer(peer raftlog.Peer) error {
	for _, n := range c.serverNodes.list(c.Hub()) {
		if n.Annotations[api.JournalAnnotation] == peer.ID {
			machine := n.Annotations[pki.MachineAnnotation]
			err := c.admit(n.Name, machine, peer.Address, peer.Claim)
			if err != nil {
				c.addressHints.Store(machine, peer.Address) // this server may have missed a later move
			}
			return err
		}
	}
	return c.checkUnknownServer(peer)
}

// serveIdentity responds to a member whatever its certificate's age. A removed node gets responses only for
// [pki.Renewable], so that it can find the servers and learn of its removal.
func (c *Cluster) serveIdentity(next http.Handler) http.Handler {
	anyNode := identity.Handler(c.store, next, c.handleIdentityRequest)
	membersOnly := identity.Handler(c.store, next, func(ctx context.Context, who pki.Identity, request identity.Request) (identity.Response, error) {
		if err := c.checkMember(who); err != nil {
			return identity.Response{}, err
		}
		return c.handleIdentityRequest(ctx, who, request)
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		hasCertificate := r.TLS != nil && len(r.TLS.PeerCertificates) > 0
		if hasCertificate && time.Since(r.TLS.PeerCertificates[0].NotAfter) > pki.Renewable {
			membersOnly.ServeHTTP(w, r)
			return
		}
		anyNode.ServeHTTP(w, r)
	})
}

// handleIdentityRequest records the sender's claim, and responds with what this server knows: the holder of
// the sender's identity, whether another copy of the sender is running, and the servers' claims and
// addresses. A worker node, or a copy of the sender itself, reports only its own address.
func (c *Cluster) handleIdentityRequest(ctx context.Context, who pki.Identity, request identity.Request) (identity.Response, error) {
	response := identity.Response{Address: c.tlsAddress(), Host: c.hostAddress(), Moving: !c.started.Load()}
	if response.Moving {
		response.Address = response.Host
	}
	if !c.IsServer() || who.Machine == c.store.Machine() {
		return response, nil
	}
	if err := c.recordClaims(identity.Claims{who.Machine: request.Claim}); err != nil {
		return response, err
	}
	if who.Server && request.Address != "" {
		c.addressHints.Store(who.Machine, request.Address)
	}
	response.Holder = c.latestClaim(who.Node, who.Machine)
	response.Original = c.probeForCopy(ctx, who.Machine, request, c.holderAddresses(who.Node, who.Machine))
	response.Servers, response.Claims = datadir.ListServers(c.removedServers), identity.Claims{}
	for machine, name := range response.Servers.Nodes {
		response.Claims[machine] = c.latestClaim(name, machine)
		if machine != who.Machine {
			response.Addresses = append(response.Addresses, c.holderAddresses(name, machine)...)
		}
		if hint, ok := c.addressHints.Load(machine); ok {
			response.Addresses = append(response.Addresses, hint.(string))
		}
	}
	if response.Moving { // Raft is not available yet
		return response, nil
	}
	response.Claims[c.store.Machine()] = c.identity.State().Own
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	response.Voting = !c.raft.CatchingUp() && slices.ContainsFunc(c.raft.Servers(), func(s raftlog.Server) bool { return s.ID == c.raft.ID() && s.Voter })
	if c.Leader() == c.settings.Name {
		response.Leads = request.Verify && c.agent.Verify(ctx) == nil
		if response.Original.Presence == identity.Running {
			c.reportClone(ctx, who, request.Address, response.Original.Address)
		}
	}
	return response, nil
}

// probeForCopy looks for another copy of the request's sender at the holder's addresses.
func (c *Cluster) probeForCopy(ctx context.Context, machine string, request identity.Request, addresses []string) identity.Sighting {
	if !request.Probe {
		return identity.Sighting{}
	}
	others := slices.DeleteFunc(slices.Clone(addresses), func(address string) bool { return address == "" || address == request.Address })
	return identity.Client{Store: c.store}.ProbeAll(ctx, machine, others)
}

func (c *Cluster) recordClaims(claims identity.Claims) error {
	changed, err := c.identity.Record(claims)
	if err != nil {
		c.log.Warn("cannot record the new address of a node", "error", err)
	}
	if changed && c.started.Load() {
		c.discovery.Invalidate()
	}
	return err
}

func (c *Cluster) reportClone(ctx context.Context, who pki.Identity, clone, original string) {
	c.log.Warn("refused a copy of a running node", "peer", who.Node, "copy", clone, "original", original)
	if n := c.nodeObject(who.Node, who.Machine); n != nil {
		message := fmt.Sprintf("Refused a copy of this node at %s, because the node is running at %s", clone, original)
		event := command.Event(n, reconcile.Lookup(c.Hub()), "node-controller", "", corev1.EventTypeWarning, "DuplicateNode", message, time.Now())
		_, _ = c.agent.Asker().Commit(ctx, &command.Commit{ID: uuid.NewString(), Author: command.Author{Actor: "identity"}, Changes: []command.Change{event}}) // the log has it too
	}
}

// Lease wraps the keeper's lease for at-most-once pods if the node has moved. c can be nil.
func (c *Cluster) Lease(keeper heartbeat.Lease) heartbeat.Lease {
	if c == nil || !c.identity.State().AwaitLease {
		return keeper
	}
	c.log.Info("this node has moved: at-most-once pods start only once no other copy can hold a lease")
	return &identity.Lease{
		Next: keeper.Extend, Now: time.Now, Held: c.holdsLease,
		Published: func() bool { return c.publishedClaim(c.settings.Name, c.store.Machine()) == c.identity.State().Own },
		Longest:   func() time.Duration { return liveness.LongestLease(c.nodeObject(c.settings.Name, c.store.Machine())) },
		Expired:   func() error { return c.identity.Update(func(s *identity.State) { s.AwaitLease = false }) },
	}
}
