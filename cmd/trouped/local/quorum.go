package local

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/cluster/discovery"
	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/advice"
)

// leaderCallTimeout is how long a stopped server listens for a leader. A leader dials an
// unreachable server at least twice per election timeout.
const leaderCallTimeout = 3 * time.Second

// findQuorum returns the addresses of servers that have a quorum without this one, which must
// not be listening; nil if it finds none. It changes no file.
func (d *dataDir) findQuorum() []string {
	if !d.isServer() || d.pki.Key != nil || d.pki.Certificate != nil {
		return nil
	}
	store, err := pki.Open(d.path(pkiDir), nil)
	if err != nil {
		return nil
	}
	store.Refuse(d.servers.Refuse)
	ask := func(addresses []string) []string {
		responses := identity.Client{Store: store}.AskAll(context.Background(), addresses, identity.Request{Verify: true}, nil)
		return d.serverList().Quorum(d.machine(), responses)
	}
	seeds := discovery.OpenSeeds(d.path(seedsFile), d.log).Addresses()
	if quorum := ask(seeds); quorum != nil {
		return quorum
	}
	// A data directory that was rolled back may know none of the current servers.
	for _, own := range slices.Insert(seeds, 0, d.identity.State().Own.Address) {
		if own == "" {
			continue
		}
		if l, err := listener.Listen(listener.Config{Listen: own, Store: store, Limit: maxMembers, Log: d.log}); err == nil {
			return ask(awaitCaller(l))
		}
	}
	return nil
}

// awaitCaller returns the address of the first server that calls the journal, if any, and closes l.
func awaitCaller(l *listener.Listener) []string {
	defer l.Close()
	go l.Serve(quietServer(unavailable)) //nolint:errcheck // it returns when l is closed
	defer time.AfterFunc(leaderCallTimeout, func() { l.Journal().Close() }).Stop()
	for {
		conn, err := l.Journal().Accept()
		if err != nil {
			return nil
		}
		address := raftlog.CallerAddress(conn)
		if conn.Close(); address != "" {
			return []string{address}
		}
	}
}

// refuseSecondCluster fails if other servers have a quorum. forced is the command that overrides this.
func (d *dataDir) refuseSecondCluster(forced ...string) error {
	if err := d.renewExpired(); err != nil {
		return err
	}
	quorum := d.findQuorum()
	if quorum == nil {
		return nil
	}
	rejoin := advice.Option{Purpose: "return to that cluster, which sends this server the current state (add the flags that the agent had before)", Commands: []string{d.Command("up", "--detach")}}
	if d.has(journalName) {
		rejoin.Commands = slices.Insert(rejoin.Commands, 0, advice.MoveAside(d.path(journalName)))
	}
	return advice.New(
		fmt.Errorf("the servers at %s have a quorum, so this command would create a second cluster; the journal was not changed", strings.Join(quorum, ", ")),
		rejoin,
		advice.Option{Purpose: "create a second cluster anyway, which competes for the worker nodes and floating addresses", Commands: []string{d.Command(forced...)}},
	)
}

// renewExpired reissues a server's certificate if it has expired, as in an old disk image.
// Other servers would not call it.
func (d *dataDir) renewExpired() error {
	if !d.isServer() || d.pki.Key != nil || d.pki.Certificate != nil {
		return nil
	}
	store, err := pki.Open(d.path(pkiDir), nil)
	if err != nil || !store.Joined() || time.Now().Before(store.Certificate().NotAfter) {
		return err
	}
	ca, err := d.openCA(d.pki, d.lostIdentity)
	if err != nil {
		return err
	}
	return d.pki.Reissue(ca, d.pki.Cluster, d.node())
}

// othersHaveQuorum is findQuorum for a running server.
func (c *cluster) othersHaveQuorum(ctx context.Context) []string {
	responses := c.askServers(ctx, c.serverAddresses(), identity.Request{Address: c.tlsAddress(), Verify: true}, nil)
	return listServers(c.removedServers).Quorum(c.store.Machine(), responses)
}
