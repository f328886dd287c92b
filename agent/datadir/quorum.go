package datadir

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/cluster/discovery"
	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/removed"
	"github.com/troupe-sh/troupe/internal/advice"
)

// This file prevents a split brain: before a server recovers on its own, it checks whether the other
// servers still have a quorum.

// leaderCallTimeout is how long a stopped server listens for a leader. A leader dials an
// unreachable server at least twice per election timeout.
const leaderCallTimeout = 3 * time.Second

const maxConnections = 8000

// FindQuorum returns the addresses of servers that have a quorum without this one, which must
// not be listening; nil if it finds none. It changes no file.
func (d *Dir) FindQuorum() []string {
	if !d.isServer() || d.pkiFiles.Key != nil || d.pkiFiles.Certificate != nil { // Key and Certificate are the errors of reading those files
		return nil
	}
	store, err := pki.Open(d.path(PKIDir), nil)
	if err != nil {
		return nil
	}
	store.Refuse(d.Servers.Refuse)
	queryQuorum := func(addresses []string) []string {
		responses := identity.Client{Store: store}.AskAll(context.Background(), addresses, identity.Request{Verify: true}, nil)
		return d.ServerList().Quorum(d.machineID(), responses)
	}
	seeds := discovery.OpenSeeds(d.path(SeedsFile), d.log).Addresses() // the servers' last known addresses
	if quorum := queryQuorum(seeds); quorum != nil {
		return quorum
	}
	// A data directory that was rolled back may know none of the current servers.
	// Listen at this server's own address, which may be among the seeds, and wait for a leader to dial it.
	for _, own := range slices.Insert(seeds, 0, d.Identity.State().Own.Address) {
		if own == "" {
			continue
		}
		if l, err := listener.Listen(listener.Config{Listen: own, Store: store, Limit: maxConnections, Log: d.log}); err == nil {
			return queryQuorum(awaitCaller(l))
		}
	}
	return nil
}

// awaitCaller returns the address of the first server that calls the journal, if any, and closes l.
func awaitCaller(l *listener.Listener) []string {
	var serving sync.WaitGroup
	defer serving.Wait()
	defer l.Close()
	serving.Go(func() { _ = l.Serve(UnavailableServer()) })                      // until l is closed
	timeout := time.AfterFunc(leaderCallTimeout, func() { l.Journal().Close() }) // makes Accept fail
	defer timeout.Stop()
	for {
		conn, err := l.Journal().Accept()
		if err != nil {
			return nil
		}
		address := raftlog.CallerAddress(conn)
		conn.Close()
		if address != "" {
			return []string{address}
		}
	}
}

// refuseSecondCluster fails if other servers have a quorum. forced is the command that overrides this.
func (d *Dir) refuseSecondCluster(forced ...string) error {
	if err := d.renewExpired(); err != nil {
		return err
	}
	quorum := d.FindQuorum()
	if quorum == nil {
		return nil
	}
	rejoin := advice.Option{Purpose: "return to that cluster, which sends this server the current state (add the flags that the agent had before)", Commands: []string{d.Command("up", "--detach")}}
	if d.has(JournalDir) {
		rejoin.Purpose += "; skip the first command unless the journal is an older copy, or another server was recovered"
		rejoin.Commands = slices.Insert(rejoin.Commands, 0, advice.MoveAside(d.path(JournalDir)))
	}
	return advice.New(
		fmt.Errorf("the servers at %s have a quorum, so this command would create a second cluster; the journal was not changed", strings.Join(quorum, ", ")),
		rejoin,
		advice.Option{Purpose: "create a second cluster anyway, which competes for the worker nodes and floating addresses", Commands: []string{d.Command(forced...)}},
	)
}

// warnOfSecondCluster is for a forced restore, which creates the second cluster only when the agent starts.
func (d *Dir) warnOfSecondCluster(out io.Writer) {
	if quorum := d.FindQuorum(); quorum != nil {
		fmt.Fprintf(out, "Warning: the servers at %s have a quorum, so starting this agent creates a second cluster, which competes for the worker nodes and floating addresses. "+
			"To return to their cluster instead, run this before you start it:\n  %s\n", strings.Join(quorum, ", "), advice.MoveAside(d.path(JournalDir)))
	}
}

// renewExpired reissues a server's certificate if it has expired, as in an old disk image.
// Other servers would not call it.
func (d *Dir) renewExpired() error {
	if !d.isServer() || d.pkiFiles.Key != nil || d.pkiFiles.Certificate != nil {
		return nil
	}
	store, err := pki.Open(d.path(PKIDir), nil)
	if err != nil || !store.Joined() || time.Now().Before(store.Certificate().NotAfter) {
		return err
	}
	ca, err := d.openCA(d.pkiFiles, d.lostIdentity)
	if err != nil {
		return err
	}
	return d.pkiFiles.Reissue(ca, d.pkiFiles.Cluster, d.nodeName())
}

// UnavailableServer responds to clients while the agent has no API.
func UnavailableServer() *http.Server {
	return &http.Server{
		ReadTimeout: time.Minute, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug),
		Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "this server is not connected to its cluster yet: see its agent's log", http.StatusServiceUnavailable)
		}),
	}
}

// ListServers returns the servers that have not been removed.
func ListServers(servers *removed.Servers) identity.ServerList {
	list := identity.ServerList{Sequence: servers.Sequence(), Nodes: map[string]string{}}
	for machine, s := range servers.Current() {
		list.Nodes[machine] = s.Node
	}
	return list
}

// ServerList returns the servers that the data directory knows. A server that is certainly the only one lists
// itself, even if it is the cluster's first server and has saved no list yet.
func (d *Dir) ServerList() identity.ServerList {
	list := ListServers(d.Servers)
	if d.isServer() && !d.hasPeers() {
		list.Nodes = map[string]string{d.machineID(): d.nodeName()}
	}
	return list
}
