package datadir

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/restore"
	"github.com/troupe-sh/troupe/internal/advice"
	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// This file implements "troupe recover" and the offline "troupe snapshot restore". Both rewrite the journal
// (the Raft datastore) while the agent is stopped.

// offlineJournal returns the options with which to replace the journal of d.
func (d *Dir) offlineJournal() (raftlog.Options, *seal.Sealer, error) {
	o := d.JournalOptions()
	if !d.hadJournal() {
		return o, nil, fmt.Errorf(`%s has never held a journal: run this on a server, or start one with "troupe up" first`, d.Data)
	}
	sealer, err := d.readSealer()
	if err != nil {
		return o, nil, err
	}
	o.Cluster, o.Decode = d.pkiFiles.Cluster.Name, sealer.Decoder(api.Decode)
	return o, sealer, nil
}

// Recover makes this server the only one of its journal, with all readable state.
func Recover(s *settings.Settings, log *slog.Logger) error {
	d, err := Read(s.Dirs(), log)
	if err != nil {
		return err
	}
	options, _, err := d.offlineJournal()
	if err != nil {
		return err
	}
	if !s.Restore.ForceNewCluster {
		if err := d.refuseSecondCluster("recover", "--force"); err != nil {
			return err
		}
	}
	err = d.resetJournal(options, func(readable *journal.State) (*journal.State, error) {
		if readable.Seq() == 0 {
			return nil, raftlog.ErrNothingReadable
		}
		return d.prepareEnrolment(readable)
	})
	if errors.Is(err, raftlog.ErrNothingReadable) {
		return advice.New(fmt.Errorf("no state is readable in %s", options.Dir), d.journalRecoveries()...)
	}
	if err == nil && d.isWitness() {
		log.Warn(`this server remains a witness, which runs no pods: after starting it, add a server with "troupe token create --role server"`)
	}
	return err
}

// resetJournal replaces the journal with the state that choose derives from its readable part. It also
// records that the next start needs no confirmation from other servers.
func (d *Dir) resetJournal(o raftlog.Options, choose func(*journal.State) (*journal.State, error)) error {
	err := raftlog.Reset(o, func(readable *journal.State) (*journal.State, error) {
		chosen, err := choose(readable)
		if err != nil {
			return nil, err
		}
		return d.keepRequiredFeatures(chosen)
	})
	if err != nil || !d.has(identityFile) {
		return err
	}
	return d.Identity.Update(func(s *identity.State) { s.Recovered, s.CatchUp, s.Outdated = true, false, "" })
}

// hasOwnNode reports whether s has this node's Node; for a server, with its present key.
func (d *Dir) hasOwnNode(s *journal.State) bool {
	r, ok := s.Get(api.Key{Resource: "nodes", Name: d.nodeName()})
	if !ok || !d.isServer() {
		return ok
	}
	node, err := journal.Decode[*corev1.Node](r)
	return err == nil && d.machineID() != "" && node.Annotations[pki.MachineAnnotation] == d.machineID()
}

// prepareEnrolment lets a server that s does not know register itself at its next start, as
// a cluster's first server does. That happens if s predates the server or its key.
func (d *Dir) prepareEnrolment(s *journal.State) (*journal.State, error) {
	if !d.isServer() || d.hasOwnNode(s) {
		return s, nil
	}
	if d.pkiFiles.Issued {
		if err := atomicfile.WriteSync(d.path(filepath.Join(PKIDir, FounderFile)), nil, 0o600); err != nil {
			return nil, err
		}
	}
	r, ok := s.Get(api.Key{Resource: "nodes", Name: d.nodeName()})
	if !ok {
		return s, nil
	}
	stored, err := journal.Decode[*corev1.Node](r)
	if err != nil {
		return nil, err
	}
	node := stored.DeepCopy()
	delete(node.Annotations, pki.MachineAnnotation)
	value, err := api.Encode(node)
	if err != nil {
		return nil, err
	}
	return s.Amended([]journal.Change{{Key: r.Key, Value: value, Index: r.Index}})
}

// Restore replaces the journal, which may be damaged or missing, with a snapshot.
func Restore(s *settings.Settings, log *slog.Logger, out io.Writer) error {
	d, err := Read(s.Dirs(), log)
	if err != nil {
		return err
	}
	options, sealer, err := d.offlineJournal()
	if err != nil {
		return err
	}
	if d.hasPeers() && !s.Restore.ForceNewCluster {
		return errors.New(`the agent is stopped, and this server's cluster has other servers: run the command on the leader ("troupe members" shows it). ` +
			"If the other servers are lost, add --force-new-cluster to make this server the only one")
	}
	if !s.Restore.ForceNewCluster {
		if err := d.refuseSecondCluster("snapshot", "restore", s.Restore.File, "--force-new-cluster"); err != nil {
			return err
		}
	} else {
		d.warnOfSecondCluster(os.Stderr)
	}
	snapshot, err := readSnapshot(s.Restore.File, options.Cluster, options.Decode)
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	// The snapshot is adapted to this cluster's ranges and encryption keys. The ranges come from the
	// certificate's files, otherwise from the previous agent's settings, otherwise from the flags.
	target := restore.Here{Services: d.pkiFiles.Cluster.Services, Network: d.pkiFiles.Cluster.Network, Own: sealer}
	target.Warn = func(warning string) { fmt.Fprintln(os.Stderr, "Warning:", warning) }
	if !target.Services.IsValid() {
		if target.Network = lastNetwork(d.lastSettings); d.lastSettings.ServiceCIDR == "" {
			target.Network = s.NetworkOptions()
		}
		if target.Services, _, err = config.ParseRanges(cmp.Or(d.lastSettings.ServiceCIDR, s.ServiceCIDR)); err != nil {
			return err
		}
	}
	if s.Restore.SealKey != "" {
		keys, err := os.ReadFile(s.Restore.SealKey)
		if err == nil {
			target.Theirs, err = seal.Parse(bytes.NewReader(keys))
		}
		if err != nil {
			return fmt.Errorf("--seal-key: %w", err)
		}
	}
	err = d.resetJournal(options, func(readable *journal.State) (*journal.State, error) {
		members := readable // the state whose Nodes are kept: the newer of those that know this node
		if d.hasOwnNode(snapshot) && (snapshot.Seq() > readable.Seq() || !d.hasOwnNode(readable)) {
			members = snapshot
		}
		changes, err := target.Amend(snapshot, members)
		if err != nil {
			return nil, err
		}
		amended, err := snapshot.Amended(changes)
		if err != nil {
			return nil, err
		}
		return d.prepareEnrolment(amended)
	})
	if err != nil {
		return err
	}
	restored, err := raftlog.Readable(options)
	if err == nil {
		fmt.Fprintf(out, "%d objects restored, incarnation %d: start the agent with \"troupe up\"\n", restored.Len(), restored.Incarnation())
	}
	return err
}
