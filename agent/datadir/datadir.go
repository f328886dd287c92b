// Package datadir reads, verifies and repairs an agent's data directory, and implements the
// commands that change it while no agent runs.
package datadir

import (
	"cmp"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/removed"
	"github.com/troupe-sh/troupe/internal/advice"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/netproxy/wireguard"
)

// Names in the data directory.
const (
	SealKey           = "seal.key" // the keys that encrypt Secrets and the CA's key
	PKIDir            = "pki"
	serversFile       = "pki/servers.json"  // the current and the removed servers
	identityFile      = "pki/identity.json" // which host holds this node's identity; see package identity
	FeedDir           = "feed"              // a worker node's cache of the objects that it watches
	HistoryDir        = "history"
	JournalDir        = "journal"           // the Raft datastore
	watermarkFile     = "journal.watermark" // detects a journal that has lost entries
	SingleNodeDir     = "api"               // a single node's CA and certificate, until it becomes PKIDir
	FounderFile       = "founder"           // in either of the two: marks a cluster's first node
	SeedsFile         = "seeds.json"        // the servers' addresses
	MeshFile          = wireguard.SavedFile // the peers and endpoints of the WireGuard mesh
	ConsulMembersFile = "members.json"      // the members that Consul listed last
)

// Dir is what a data directory says about its node. Reading it changes nothing and
// depends on no flag, so that the agent and the offline commands reach the same result.
type Dir struct {
	agentdirs.Dirs
	log *slog.Logger

	lastSettings agentdirs.Settings // of the previous agent; zero if there was none
	pkiFiles     *pki.Files         // the condition of the keys and certificates in PKIDir
	Servers      *removed.Servers   // the content of serversFile
	Identity     *identity.File     // the content of identityFile
	cluster      string             // the name in the journal; "" on a single node or a worker node
}

// Read inspects a data directory. It refuses one whose format is too new.
func Read(dirs agentdirs.Dirs, log *slog.Logger) (d *Dir, err error) {
	if err := checkFormat(dirs); err != nil {
		return nil, err
	}
	d = &Dir{Dirs: dirs, log: log}
	d.pkiFiles = pki.Inspect(d.path(PKIDir))
	d.Identity = identity.Open(d.path(identityFile), log)
	if d.lastSettings, _, err = dirs.Read(); err != nil {
		return nil, err
	}
	if d.Servers, err = removed.Open(d.path(serversFile), log); err != nil {
		return nil, advice.New(err, advice.Option{
			Purpose:  "start without the list, which lets servers that were removed earlier connect to this node again",
			Commands: []string{advice.MoveAside(d.path(serversFile))},
		})
	}
	d.cluster, err = raftlog.ClusterOf(d.path(JournalDir))
	return d, err
}

func (d *Dir) path(name string) string { return filepath.Join(d.Data, name) }

func (d *Dir) has(name string) bool {
	_, err := os.Lstat(d.path(name))
	return !errors.Is(err, fs.ErrNotExist)
}

// isMember reports whether the node has belonged to a cluster of several nodes.
func (d *Dir) isMember() bool {
	return d.pkiFiles.Issued || d.cluster != "" || d.has(serversFile) || d.has(FeedDir)
}

// hadJournal reports whether a journal was opened here before.
func (d *Dir) hadJournal() bool {
	return d.has(JournalDir) || d.has(watermarkFile) || d.has(HistoryDir)
}

// isServer reports whether the node is a server of a cluster.
func (d *Dir) isServer() bool {
	if d.pkiFiles.Identity.Node != "" {
		return d.pkiFiles.Identity.Server
	}
	return d.isMember() && !d.has(FeedDir) // without an intact certificate: only a worker node has FeedDir
}

// machineID is the node's ID.
func (d *Dir) machineID() string { return cmp.Or(d.pkiFiles.Identity.Machine, d.pkiFiles.Machine()) }

// nodeName is the node's name; "" if no file has it.
func (d *Dir) nodeName() string { return cmp.Or(d.pkiFiles.Identity.Node, d.lastSettings.Node) }

// hasPeers reports whether another server may have a copy of the journal. If that is uncertain, it returns
// true.
func (d *Dir) hasPeers() bool {
	if d.Identity.State().Outdated != "" { // the journal is outdated, so the list of servers is too
		return true
	}
	servers := d.Servers.Current()
	// Without a list, only a founder that has never opened its journal is certainly alone.
	if len(servers) == 0 {
		return d.isServer() && (d.has(HistoryDir) || !d.has(filepath.Join(PKIDir, FounderFile)))
	}
	for _, s := range servers {
		if s.Node != d.nodeName() {
			return d.isServer()
		}
	}
	return false
}

// JournalOptions are those that follow from the data directory.
func (d *Dir) JournalOptions() raftlog.Options {
	return raftlog.Options{
		Dir: d.path(JournalDir), Watermark: d.path(watermarkFile), Log: d.log, Decode: api.Decode,
		ID:       cmp.Or(d.Servers.Current()[d.machineID()].Journal, d.pkiFiles.Identity.Machine),
		HasPeers: d.hasPeers(),
		Outdated: d.Identity.State().Outdated,
		// The agent creates both only after it has opened a journal.
		Existed: d.has(HistoryDir) || d.has(serversFile),
	}
}

// HasJoined reports whether the node has a certificate of a multi-node cluster.
func HasJoined(data string) bool { return pki.Inspect(filepath.Join(data, PKIDir)).Issued }

// MultiNode reports whether the agent runs as a member of a multi-node cluster.
func MultiNode(s *settings.Settings) bool {
	_, err := os.Stat(filepath.Join(s.DataDir, SingleNodeDir, FounderFile))
	isFounder := err == nil
	configured := s.Cluster != "" || s.Join != "" || s.WireGuard.Enabled
	return isFounder || configured || HasJoined(s.DataDir)
}

// CreatesCluster reports whether the agent is about to create a cluster, instead of joining or resuming one.
func CreatesCluster(s *settings.Settings) bool {
	d := Dir{Dirs: s.Dirs()}
	return s.Join == "" && !HasJoined(s.DataDir) && !d.hadJournal()
}

// LastAddress returns the TLS address at which the node last held its identity; "" for a new node.
func LastAddress(s *settings.Settings) string {
	return identity.Open(filepath.Join(s.DataDir, identityFile), slog.New(slog.DiscardHandler)).State().Own.Address
}
