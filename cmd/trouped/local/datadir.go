package local

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/removed"
	"github.com/troupe-sh/troupe/internal/advice"
	"github.com/troupe-sh/troupe/internal/place"
)

// Names in the data directory.
const (
	sealKey       = "seal.key" // the keys that encrypt Secrets and the CA's key
	pkiDir        = "pki"
	serversFile   = "pki/servers.json"
	identityFile  = "pki/identity.json"
	feedDir       = "feed"
	historyDir    = "history"
	journalName   = "journal"
	watermarkFile = "journal.watermark"
)

// dataDir is what a data directory says about its node. Reading it changes nothing and
// depends on no flag, so that the agent and the offline commands reach the same result.
type dataDir struct {
	place.Dirs
	log *slog.Logger

	last     place.Settings // of the previous agent; zero if there was none
	pki      *pki.Files
	servers  *removed.Servers
	identity *identity.File
	cluster  string // the name in the journal; "" on a single node or a worker node
}

func readDataDir(dirs place.Dirs, log *slog.Logger) (d *dataDir, err error) {
	if err := checkFormat(dirs); err != nil {
		return nil, err
	}
	d = &dataDir{Dirs: dirs, log: log}
	d.pki, d.identity = pki.Inspect(d.path(pkiDir)), identity.Open(d.path(identityFile), log)
	if d.last, _, err = dirs.Read(); err != nil {
		return nil, err
	}
	if d.servers, err = removed.Open(d.path(serversFile), log); err != nil {
		return nil, advice.New(err, advice.Option{
			Purpose:  "start without the list, which lets servers that were removed earlier connect to this node again",
			Commands: []string{advice.MoveAside(d.path(serversFile))},
		})
	}
	d.cluster, err = raftlog.ClusterOf(d.path(journalName))
	return d, err
}

func (d *dataDir) path(name string) string { return filepath.Join(d.Data, name) }

func (d *dataDir) has(name string) bool {
	_, err := os.Lstat(d.path(name))
	return !errors.Is(err, fs.ErrNotExist)
}

// isMember reports whether the node has belonged to a cluster of several nodes.
func (d *dataDir) isMember() bool {
	return d.pki.Issued || d.cluster != "" || d.has(serversFile) || d.has(feedDir)
}

// hadJournal reports whether a journal was opened here before.
func (d *dataDir) hadJournal() bool {
	return d.has(journalName) || d.has(watermarkFile) || d.has(historyDir)
}

// isServer reports whether the node is a server of a cluster.
func (d *dataDir) isServer() bool {
	if d.pki.Identity.Node != "" {
		return d.pki.Identity.Server
	}
	return d.isMember() && !d.has(feedDir)
}

// machine is the node's ID.
func (d *dataDir) machine() string { return cmp.Or(d.pki.Identity.Machine, d.pki.Machine()) }

// node is the node's name; "" if no file has it.
func (d *dataDir) node() string { return cmp.Or(d.pki.Identity.Node, d.last.Node) }

// hasPeers reports whether another server may have the journal. In doubt it may.
func (d *dataDir) hasPeers() bool {
	if d.identity.State().Outdated != "" { // so is the list of servers
		return true
	}
	servers := d.servers.Current()
	if len(servers) == 0 {
		return d.isServer() && (d.has(historyDir) || !d.has(filepath.Join(pkiDir, founder)))
	}
	for _, s := range servers {
		if s.Node != d.node() {
			return d.isServer()
		}
	}
	return false
}

// journalOptions are those that follow from the data directory.
func (d *dataDir) journalOptions() raftlog.Options {
	return raftlog.Options{
		Dir: d.path(journalName), Watermark: d.path(watermarkFile), Log: d.log, Decode: api.Decode,
		ID:       cmp.Or(d.servers.Current()[d.machine()].Journal, d.pki.Identity.Machine),
		HasPeers: d.hasPeers(),
		Outdated: d.identity.State().Outdated,
		// The agent creates both only after it has opened a journal.
		Existed: d.has(historyDir) || d.has(serversFile),
	}
}

// repair regenerates a damaged file from intact ones.
type repair struct {
	problem error
	run     func() error
}

// checkKeys verifies the keys and certificates. It returns the repairs that lose nothing,
// or an error with advice. joining says that the agent was given a join token.
func (d *dataDir) checkKeys(joining bool) ([]repair, error) {
	switch {
	case d.isServer():
		return d.checkServer()
	case d.isMember():
		return nil, d.checkWorker(joining)
	}
	repairs, err := d.checkSingleNode()
	if key := d.pki; key.Key != nil && !errors.Is(key.Key, fs.ErrNotExist) && !errors.Is(key.Key, pki.ErrKeyExposed) { // nothing has certified it yet
		repairs = append(repairs, repair{key.Key, func() error { return moveAside(key.KeyPath()) }})
	}
	return repairs, err
}

func moveAside(path string) error {
	if err := os.Rename(path, advice.AsidePath(path)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (d *dataDir) checkWorker(joining bool) error {
	if joining && !d.pki.Issued {
		return nil
	}
	if err := cmp.Or(d.pki.Key, d.pki.Certificate); err != nil {
		return d.lostIdentity(err)
	}
	if err := feed.CheckKey(d.path(feedDir)); err != nil {
		return advice.New(err, advice.Option{
			Purpose:  "fetch this node's objects from a server again, which loses nothing",
			Commands: []string{advice.MoveAside(d.path(feedDir))},
		})
	}
	return nil
}

func (d *dataDir) checkServer() ([]repair, error) {
	if d.pki.Key != nil {
		return nil, d.lostIdentity(d.pki.Key)
	}
	ca, err := d.openCA(d.pki, d.lostIdentity)
	if err != nil || d.pki.Certificate == nil {
		return nil, err
	}
	cluster := d.pki.Cluster
	if cluster.Name == "" {
		cluster = d.lastCluster(ca.Certificate().Subject.CommonName)
	}
	if d.node() == "" || !cluster.Services.IsValid() {
		return nil, d.lostIdentity(d.pki.Certificate)
	}
	return []repair{{d.pki.Certificate, func() error { return d.pki.Reissue(ca, cluster, d.node()) }}}, nil
}

// lastCluster is the cluster as the previous agent knew it; its ranges are invalid if there was none.
func (d *dataDir) lastCluster(name string) pki.Cluster {
	c := pki.Cluster{Name: name, Domain: d.last.ClusterDomain}
	c.Pods, _ = netip.ParsePrefix(d.last.PodCIDR)
	c.Services, _ = netip.ParsePrefix(d.last.ServiceCIDR)
	return c
}

// checkSingleNode verifies the CA of a node without a cluster. Everything else in its
// directory can be reissued.
func (d *dataDir) checkSingleNode() ([]repair, error) {
	files := pki.Inspect(d.path(aloneDir))
	if !files.HasCAKey && !files.Issued && (files.Key == nil || errors.Is(files.Key, fs.ErrNotExist)) { // no CA was created yet
		_, err := d.readSealer()
		return nil, err
	}
	ca, err := d.openCA(files, d.lostSingleNodeCA)
	problem := cmp.Or(files.Key, files.Certificate)
	if err != nil || problem == nil {
		return nil, err
	}
	return []repair{{problem, func() error {
		if files.Key != nil {
			if err := moveAside(files.KeyPath()); err != nil {
				return err
			}
		}
		name := ca.Certificate().Subject.CommonName // the agent certifies its present name and ranges next
		return files.Reissue(ca, pki.Cluster{Name: name, Domain: config.Default().ClusterDomain}, name)
	}}}, nil
}

// readSealer reads the encryption keys; nil if the node is new and has none yet.
func (d *dataDir) readSealer() (*seal.Sealer, error) {
	sealer, err := seal.Read(d.path(sealKey))
	switch {
	case errors.Is(err, fs.ErrNotExist) && !d.hadJournal() && !d.isServer() && !d.has(aloneDir):
		return nil, nil
	case errors.Is(err, fs.ErrNotExist):
		return nil, d.lostSealKey(fmt.Errorf("%s is missing", d.path(sealKey)))
	case errors.Is(err, seal.ErrExposed):
		return nil, exposedKey(err, d.path(sealKey))
	case err != nil:
		return nil, d.lostSealKey(err)
	}
	return sealer, nil
}

// openCA decrypts the CA in files. lostCA adds the advice if the CA's own file is at fault.
func (d *dataDir) openCA(files *pki.Files, lostCA func(error, ...advice.Option) error) (*pki.CA, error) {
	sealer, err := d.readSealer()
	if err != nil {
		return nil, err
	}
	ca, err := files.CA(sealer)
	if err == nil {
		return ca, nil
	}
	if !files.HasCAKey {
		return nil, lostCA(fmt.Errorf("the CA's key is missing: %w", err))
	}
	// A stored Secret shows which of the two files is damaged.
	state, readErr := raftlog.Readable(d.journalOptions())
	if readErr != nil || !state.Any(api.Secrets) {
		return nil, lostCA(fmt.Errorf("%s or %s is damaged: %w", files.CAKeyPath(), d.path(sealKey), err), d.restoreFile(sealKey))
	}
	secret := state.List(api.Secrets, "")[0]
	if _, err := sealer.Open(secret.Key, secret.Value); err != nil {
		return nil, d.lostSealKey(fmt.Errorf("%s decrypts neither the CA's key nor a Secret: %w", d.path(sealKey), err))
	}
	return nil, lostCA(fmt.Errorf("%s is damaged: %w", files.CAKeyPath(), err))
}

// prepareDataDir verifies the data directory for an agent that starts, and runs the repairs.
func prepareDataDir(s *Settings, log *slog.Logger) error {
	d, err := readDataDir(s.Dirs(), log)
	if err != nil {
		return err
	}
	repairs, err := d.checkKeys(s.Join != "")
	if err != nil {
		return err
	}
	for _, r := range repairs {
		if err := r.run(); err != nil {
			return fmt.Errorf("%w; the repair failed: %w", r.problem, err)
		}
		log.Warn("regenerated a damaged or missing file; kubeconfigs and tokens stay valid", "problem", r.problem)
	}
	return nil
}
