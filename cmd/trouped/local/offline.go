package local

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/restore"
	"github.com/troupe-sh/troupe/cmd/internal/advice"
)

// OfflineRestore asks for the journal to be replaced by a snapshot while no agent runs.
type OfflineRestore struct {
	File            string // of the snapshot; empty: no restore
	SealKey         string // file with the keys of the node that saved it, if that is another node
	ForceNewCluster bool   // allows it although the cluster has other servers
}

// offlineJournal returns the options with which to replace the journal of d.
func (d *dataDir) offlineJournal() (raftlog.Options, *seal.Sealer, error) {
	o := d.journalOptions()
	if !d.hadJournal() {
		return o, nil, fmt.Errorf(`%s has never held a journal: run this on a server, or start one with "troupe up" first`, d.Data)
	}
	sealer, err := d.readSealer()
	if err != nil {
		return o, nil, err
	}
	o.Cluster, o.Decode = d.pki.Cluster.Name, sealer.Decoder(api.Decode)
	return o, sealer, nil
}

// recoverJournal makes this server the only one of its journal, with all readable state.
func recoverJournal(s *Settings, log *slog.Logger) error {
	d, err := readDataDir(s.Dirs(), log)
	if err != nil {
		return err
	}
	o, _, err := d.offlineJournal()
	if err != nil {
		return err
	}
	err = raftlog.Reset(o, func(readable *journal.State) (*journal.State, error) {
		if readable.Seq() == 0 {
			return nil, raftlog.ErrNothingReadable
		}
		if d.pki.Issued || d.pki.HasCAKey {
			return readable, nil
		}
		return releaseNode(readable, d.node())
	})
	if errors.Is(err, raftlog.ErrNothingReadable) {
		return advice.New(fmt.Errorf("no state is readable in %s", o.Dir), d.journalRecoveries()...)
	}
	return err
}

// releaseNode removes the machine ID from a Node, so that a server with a new key can claim it.
func releaseNode(s *journal.State, name string) (*journal.State, error) {
	r, ok := s.Get(api.Key{Resource: "nodes", Name: name})
	if !ok {
		return s, nil
	}
	o, err := r.Object()
	if err != nil || o.GetAnnotations()[pki.MachineAnnotation] == "" {
		return s, err
	}
	node := o.DeepCopyObject().(api.Object)
	delete(node.GetAnnotations(), pki.MachineAnnotation)
	value, err := api.Encode(node)
	if err != nil {
		return nil, err
	}
	return s.Amended([]journal.Change{{Key: r.Key, Value: value, Index: r.Index}})
}

// restoreJournal replaces the journal, which may be damaged or missing, with a snapshot.
func restoreJournal(s *Settings, log *slog.Logger, out io.Writer) error {
	d, err := readDataDir(s.Dirs(), log)
	if err != nil {
		return err
	}
	o, sealer, err := d.offlineJournal()
	if err != nil {
		return err
	}
	if d.hasPeers() && !s.Restore.ForceNewCluster {
		return errors.New(`the agent is stopped, and this server's cluster has other servers: run the command on the leader ("troupe members" shows it). ` +
			"If the other servers are lost, add --force-new-cluster to make this server the only one")
	}
	saved, err := readSnapshot(s.Restore.File, o.Cluster, o.Decode)
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	here := restore.Here{Services: d.pki.Cluster.Services, Own: sealer}
	if !here.Services.IsValid() {
		if here.Services, err = netip.ParsePrefix(cmp.Or(d.last.ServiceCIDR, s.ServiceCIDR)); err != nil {
			return err
		}
	}
	if s.Restore.SealKey != "" {
		keys, err := os.ReadFile(s.Restore.SealKey)
		if err == nil {
			here.Theirs, err = seal.Parse(bytes.NewReader(keys))
		}
		if err != nil {
			return fmt.Errorf("--seal-key: %w", err)
		}
	}
	err = raftlog.Reset(o, func(readable *journal.State) (*journal.State, error) {
		members, err := d.membership(saved, readable)
		if err != nil {
			return nil, err
		}
		changes, err := here.Amend(saved, members)
		if err != nil {
			return nil, err
		}
		return saved.Amended(changes)
	})
	if err != nil {
		return err
	}
	restored, err := raftlog.Readable(o)
	if err == nil {
		fmt.Fprintf(out, "%d objects restored, incarnation %d: start the agent with \"troupe up\"\n", restored.Len(), restored.Incarnation())
	}
	return err
}

// membership returns the state whose Nodes the restored cluster has: the newer of the two
// that include this node.
func (d *dataDir) membership(saved, readable *journal.State) (*journal.State, error) {
	hasNode := func(s *journal.State) bool {
		r, ok := s.Get(api.Key{Resource: "nodes", Name: d.node()})
		if !ok || !d.isServer() {
			return ok
		}
		o, err := r.Object()
		return err == nil && o.GetAnnotations()[pki.MachineAnnotation] == d.machine()
	}
	switch {
	case hasNode(saved) && (saved.Seq() > readable.Seq() || !hasNode(readable)):
		return saved, nil
	case hasNode(readable) || !d.isServer(): // a single node registers itself
		return readable, nil
	}
	return nil, advice.New(fmt.Errorf("neither the snapshot nor the journal has this server's Node %q; nothing was changed", d.node()), advice.Option{
		Purpose:  "restore it into a new cluster, save the snapshot and " + sealKey + " elsewhere, purge this node, start the agent and repeat the restore with --seal-key",
		Commands: []string{d.purge()},
	})
}
