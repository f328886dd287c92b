package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"time"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/advice"
)

// This file verifies and repairs a node's keys and certificates before the agent starts. The fields Key and
// Certificate of [pki.Files] are errors, which are nil if that file is intact. The lost* methods add
// recovery commands to an error.

// repair regenerates a damaged file from intact ones.
type repair struct {
	problem error
	run     func() error
}

// checkKeys verifies the keys and certificates. It returns the repairs that lose nothing,
// or an error with advice. joining says that the agent was given a join token.
func (d *Dir) checkKeys(joining bool) ([]repair, error) {
	switch {
	case d.isServer():
		return d.checkServer()
	case d.isMember():
		return nil, d.checkWorker(joining)
	}
	repairs, err := d.checkSingleNode()
	files := d.pkiFiles
	keyDamaged := files.Key != nil && !errors.Is(files.Key, fs.ErrNotExist) && !errors.Is(files.Key, pki.ErrKeyExposed)
	if keyDamaged { // no certificate was issued for this key yet, so it can be replaced
		repairs = append(repairs, repair{files.Key, func() error { return moveAside(files.KeyPath()) }})
	}
	return repairs, err
}

func moveAside(path string) error {
	if err := os.Rename(path, advice.AsidePath(path)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (d *Dir) checkWorker(joining bool) error {
	if joining && !d.pkiFiles.Issued {
		return nil // the node has no certificate, and the join is about to issue one
	}
	if err := cmp.Or(d.pkiFiles.Key, d.pkiFiles.Certificate); err != nil {
		return d.lostIdentity(err)
	}
	if err := feed.CheckKey(d.path(FeedDir)); err != nil {
		return advice.New(err, advice.Option{
			Purpose:  "fetch this node's objects from a server again, which loses nothing",
			Commands: []string{advice.MoveAside(d.path(FeedDir))},
		})
	}
	return nil
}

// checkServer verifies a server's keys. A damaged certificate is repairable, because a server has the CA's
// key.
func (d *Dir) checkServer() ([]repair, error) {
	if d.pkiFiles.Key != nil {
		return nil, d.lostIdentity(d.pkiFiles.Key)
	}
	ca, err := d.openCA(d.pkiFiles, d.lostIdentity)
	if err != nil || d.pkiFiles.Certificate == nil {
		return nil, err
	}
	cluster := d.pkiFiles.Cluster
	if cluster.Name == "" {
		cluster = d.lastCluster(ca.Certificate().Subject.CommonName)
	}
	if d.nodeName() == "" || !cluster.Services.IsValid() {
		return nil, d.lostIdentity(d.pkiFiles.Certificate)
	}
	reissue := func() error { return d.pkiFiles.Reissue(ca, cluster, d.nodeName()) }
	return []repair{{problem: d.pkiFiles.Certificate, run: reissue}}, nil
}

// lastCluster is the cluster as the previous agent knew it; its ranges are invalid if there was none.
func (d *Dir) lastCluster(name string) pki.Cluster {
	c := pki.Cluster{Name: name, Domain: d.lastSettings.ClusterDomain, Network: lastNetwork(d.lastSettings)}
	c.Pods, _ = netip.ParsePrefix(d.lastSettings.PodCIDR)
	c.Services, _ = netip.ParsePrefix(d.lastSettings.ServiceCIDR)
	return c
}

// checkSingleNode verifies the CA of a node without a cluster. Everything else in its
// directory can be reissued.
func (d *Dir) checkSingleNode() ([]repair, error) {
	files := pki.Inspect(d.path(SingleNodeDir))
	keyDamaged := files.Key != nil && !errors.Is(files.Key, fs.ErrNotExist)
	if !files.HasCAKey && !files.Issued && !keyDamaged { // no CA was created yet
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
func (d *Dir) readSealer() (*seal.Sealer, error) {
	sealer, err := seal.Read(d.path(SealKey))
	switch {
	case errors.Is(err, fs.ErrNotExist) && !d.hadJournal() && !d.isServer() && !d.has(SingleNodeDir):
		return nil, nil
	case errors.Is(err, fs.ErrNotExist):
		return nil, d.lostSealKey(fmt.Errorf("%s is missing", d.path(SealKey)))
	case errors.Is(err, seal.ErrExposed):
		return nil, exposedKey(err, d.path(SealKey))
	case err != nil:
		return nil, d.lostSealKey(err)
	}
	return sealer, nil
}

// openCA decrypts the CA in files. lostCA adds the advice if the CA's own file is at fault.
func (d *Dir) openCA(files *pki.Files, lostCA func(error, ...advice.Option) error) (*pki.CA, error) {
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
	state, readErr := raftlog.Readable(d.JournalOptions())
	if readErr != nil || !state.Any(api.Secrets) {
		return nil, lostCA(fmt.Errorf("%s or %s is damaged: %w", files.CAKeyPath(), d.path(SealKey), err), d.restoreFile(SealKey))
	}
	secret := state.List(api.Secrets, "")[0]
	if _, err := sealer.Open(secret.Key, secret.Value); err != nil {
		return nil, d.lostSealKey(fmt.Errorf("%s decrypts neither the CA's key nor a Secret: %w", d.path(SealKey), err))
	}
	return nil, lostCA(fmt.Errorf("%s is damaged: %w", files.CAKeyPath(), err))
}

// Prepare verifies the data directory for an agent that starts, and runs the repairs.
func Prepare(s *settings.Settings, log *slog.Logger) error {
	d, err := Read(s.Dirs(), log)
	if err != nil {
		return err
	}
	repairs, err := d.checkKeys(s.Join != "")
	if err != nil {
		return err
	}
	// A single node has no files in PKIDir. It still starts, because most pods do not need its CA.
	if err := d.pkiFiles.CheckCAExpiry(time.Now()); err != nil {
		return fmt.Errorf("%w: %s", err, d.expiredCARemedy())
	}
	for _, r := range repairs {
		if err := r.run(); err != nil {
			return fmt.Errorf("%w; the repair failed: %w", r.problem, err)
		}
		log.Warn("regenerated a damaged or missing file; kubeconfigs and tokens stay valid", "problem", r.problem)
	}
	return nil
}
