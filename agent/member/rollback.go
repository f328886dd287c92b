package member

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/cluster/consul"
	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// peerSearchTimeout bounds the search for other servers at the start.
const peerSearchTimeout = 3 * time.Second

// findPeers corrects the journal options of a server whose files say that it is the only
// one. Such a server needs no votes, so if its whole data directory was rolled back to a
// time before other servers joined, it would lead a second cluster. Only a running server
// with a certificate of this cluster can reveal that. Consul names one before this server
// starts; without Consul, checkUnknownServer notices the leader's first call.
func (c *Cluster) findPeers(ctx context.Context, d *datadir.Dir, o *raftlog.Options) {
	if o.HasPeers || !o.Existed || c.settings.Consul == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, peerSearchTimeout)
	defer cancel()
	found, err := consul.Find(ctx, c.consulConfig())
	if err != nil {
		return // the provider reports what is wrong with Consul
	}
	for _, m := range found {
		if !m.Is(membership.Server) || m.Machine == c.store.Machine() || !c.isLiveServer(ctx, m) {
			continue
		}
		o.HasPeers = true
		if state, err := raftlog.Readable(d.JournalOptions()); err == nil && !hasMachine(state, m.Machine) {
			o.Outdated = fmt.Sprintf("it does not know the server %s, so it is an older copy", m.Node)
			return
		}
	}
}

// isLiveServer verifies that m answers with the certificate of a server that was not removed.
func (c *Cluster) isLiveServer(ctx context.Context, m membership.Member) bool {
	dialer := tls.Dialer{Config: c.store.ToServer("h2")}
	conn, err := dialer.DialContext(ctx, "tcp", m.TLS)
	if err != nil {
		return false
	}
	defer conn.Close()
	who, err := c.store.Who(conn.(*tls.Conn).ConnectionState())
	return err == nil && who.Machine == m.Machine
}

// hasMachine reports whether a Node may have that machine ID. A Node that cannot be decoded counts as a match.
func hasMachine(state *journal.State, machine string) bool {
	nodes, err := journal.List[*corev1.Node](state, "")
	return err != nil || slices.ContainsFunc(nodes, func(n *corev1.Node) bool { return n.Annotations[pki.MachineAnnotation] == machine })
}

// checkUnknownServer is called for a peer that has no Node in this replica. That is normal for a
// replica that is behind, but not for the only voter: if the peer leads the same history, this
// data directory was rolled back to before the peer joined.
func (c *Cluster) checkUnknownServer(peer raftlog.Peer) error {
	if !c.started.Load() || c.raft.CatchingUp() {
		return nil
	}
	if servers := c.raft.Servers(); len(servers) != 1 || servers[0].ID != c.raft.ID() {
		return nil
	}
	if peer.Leads && !c.removedServers.HadJournal(peer.ID) {
		c.exit(c.rebuildFrom(peer.Address))
	}
	return fmt.Errorf("server %s at %s is not a member of this server's cluster", peer.ID, peer.Address)
}

// rebuildFrom makes the next agent rebuild the journal. It returns the error that restarts this one.
func (c *Cluster) rebuildFrom(server string) error {
	c.addSeed(server)
	if err := c.markOutdated(fmt.Sprintf("it does not know the server at %s, so it is an older copy", server)); err != nil {
		return err
	}
	return lifecycle.RestartError("its journal is older than that of the server at " + server + " and must be rebuilt")
}

func (c *Cluster) markOutdated(reason string) error {
	return c.identity.Update(func(s *identity.State) { s.Outdated = reason })
}

// explainJournalError handles a journal that did not open. Damage is final only if no other
// servers have a quorum, which a data directory that was rolled back cannot know.
func (c *Cluster) explainJournalError(d *datadir.Dir, err error) error {
	var damage *raftlog.DamageError
	if !c.journalOptions.HasPeers && errors.As(err, &damage) {
		_ = c.listener.Close() // FindQuorum needs the port
		if quorum := d.FindQuorum(); quorum != nil {
			return c.rebuildFrom(quorum[0]) // any of the servers will do
		}
	}
	return d.AdviseOnJournal(err)
}

// othersHaveQuorum is like [datadir.Dir.FindQuorum] for a running server. It returns the addresses of the
// servers that have a quorum without this one, or nil.
func (c *Cluster) othersHaveQuorum(ctx context.Context) []string {
	responses := c.askServers(ctx, c.serverAddresses(), identity.Request{Address: c.tlsAddress(), Verify: true}, nil)
	return datadir.ListServers(c.removedServers).Quorum(c.store.Machine(), responses)
}
