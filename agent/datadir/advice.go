package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/raftlog"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/snapshots"
	"github.com/troupe-sh/troupe/internal/advice"
)

// Each function in this file adds to a problem with the data directory the commands that
// resolve it. The fault test in test/e2e/faults runs these commands.

const onAnotherServer = "  # on another server"

// exposedKey is the advice for a key file that other users can read.
func exposedKey(problem error, path string) error {
	return advice.New(problem, advice.Option{Purpose: "restrict it to its owner", Commands: []string{"chmod 600 " + advice.Quote(path)}})
}

// restoreFile copies a file of the data directory back from a backup.
func (d *Dir) restoreFile(name string) advice.Option {
	source := "a backup"
	if d.hasPeers() {
		source = "a backup or from another server"
	}
	return advice.Option{
		Purpose:  fmt.Sprintf("restore %s from %s, which loses nothing", name, source),
		Commands: []string{"install -m 600 PATH-TO-COPY " + advice.Quote(d.path(name))},
	}
}

func (d *Dir) purgeCommand() string { return d.Command("down", "--purge", "--keep-volumes") }

// isWitness reports whether the node is a server that votes but runs no pods. It looks the node up by name,
// because the key, from which its ID derives, may be damaged.
func (d *Dir) isWitness() bool {
	for _, s := range d.Servers.Current() {
		if s.Node == d.nodeName() {
			return s.Witness
		}
	}
	return false
}

// rejoin replaces the node with a new one of the same name.
func (d *Dir) rejoin() advice.Option {
	role := pki.RoleNode
	switch {
	case d.isWitness():
		role = pki.RoleWitness
	case d.isServer():
		role = pki.RoleServer
	}
	purpose := `join the cluster again, which restarts this node's pods and keeps its volumes (then add --join TOKEN to "troupe up")`
	if role.IsServer() && len(d.Servers.Current()) == 2 {
		purpose += `; the other server has no quorum without this one, so first stop its agent, run "troupe recover" there and start it again`
	}
	return advice.Option{
		Purpose: purpose,
		Commands: []string{
			d.purgeCommand(),
			"troupe delete node " + cmp.Or(d.nodeName(), "NODE") + onAnotherServer,
			fmt.Sprintf("troupe token create --role %s%s", role, onAnotherServer),
		},
	}
}

func (d *Dir) startEmpty() advice.Option {
	return advice.Option{Purpose: "start with no objects at all, keeping the volumes' data", Commands: []string{d.purgeCommand()}}
}

// lostSealKey is the advice for missing or damaged encryption keys.
func (d *Dir) lostSealKey(problem error) error {
	fallback := d.startEmpty()
	if d.hasPeers() {
		fallback = d.rejoin()
	}
	return advice.New(fmt.Errorf("cannot decrypt this node's Secrets and CA key: %w", problem), d.restoreFile(SealKey), fallback)
}

// lostSingleNodeCA is the advice for a single node whose CA cannot be read.
func (d *Dir) lostSingleNodeCA(problem error, first ...advice.Option) error {
	return advice.New(problem, append(first, advice.Option{
		Purpose:  "create a new CA, which keeps all objects and invalidates all kubeconfigs and service account tokens",
		Commands: []string{advice.MoveAside(d.path(SingleNodeDir))},
	})...)
}

// lostIdentity is the advice for a cluster member whose key or certificate cannot be reissued.
// The options in first are listed before its own.
func (d *Dir) lostIdentity(problem error, first ...advice.Option) error {
	if errors.Is(problem, pki.ErrKeyExposed) {
		return exposedKey(problem, d.pkiFiles.KeyPath())
	}
	problem = fmt.Errorf("this node's credentials for its cluster are damaged: %w", problem)
	options := first
	if !d.isServer() || d.hasPeers() {
		options = append(options, d.rejoin())
	}
	onlyServer := d.isServer() && len(d.Servers.Current()) <= 1
	// Offer a new CA only if nothing suggests that other servers exist: the journal is not known to be outdated,
	// and FindQuorum, which queries the network, finds no servers that have a quorum without this one.
	if onlyServer && d.Identity.State().Outdated == "" && d.FindQuorum() == nil {
		newCA := advice.Option{Purpose: "create a new CA if this is the only server, which keeps all objects and invalidates all kubeconfigs and tokens (stop the worker nodes first; they must join again)"}
		if d.has(PKIDir) {
			newCA.Commands = []string{advice.MoveAside(d.path(PKIDir))}
		}
		newCA.Commands = append(newCA.Commands, d.Command("recover"))
		options = append(options, newCA)
	} else if d.isServer() && !d.hasPeers() { // the list of servers is outdated
		options = append(options, d.rejoin())
	}
	return advice.New(problem, options...)
}

// AdviseOnJournal adds advice to err if it reports a damaged journal.
func (d *Dir) AdviseOnJournal(err error) error {
	var damage *raftlog.DamageError
	if !errors.As(err, &damage) {
		return err
	}
	return advice.New(damage, d.journalRecoveries()...)
}

// journalRecoveries are the ways to continue without the other servers, newest state first.
func (d *Dir) journalRecoveries() (options []advice.Option) {
	asOf := func(s *journal.State) string { return time.Unix(0, s.Time()).UTC().Format(time.RFC3339) }
	readable, err := raftlog.Readable(d.JournalOptions())
	if err == nil && readable.Seq() > 0 {
		options = append(options, advice.Option{
			Purpose:  "continue with the readable part of the journal, losing all changes after " + asOf(readable),
			Commands: []string{d.Command("recover")},
		})
	}
	file, saved := d.NewestSnapshot()
	restore := advice.Option{Purpose: `restore a file that "troupe snapshot save" wrote, losing all later changes`}
	if saved != nil {
		restore.Purpose = "restore the newest scheduled snapshot, losing all changes after " + asOf(saved)
	}
	args := []string{"snapshot", "restore", cmp.Or(file, "SNAPSHOT-FILE")}
	if d.hasPeers() {
		args = append(args, "--force-new-cluster")
	}
	restore.Commands = []string{d.Command(args...)}
	switch {
	case len(options) == 0: // no part of the journal is readable
		return []advice.Option{restore, d.startEmpty()}
	case saved != nil && saved.Seq() > readable.Seq():
		return slices.Insert(options, 0, restore)
	}
	return append(options, restore)
}

// NewestSnapshot returns the newest scheduled snapshot that is intact; nil if there is none.
func (d *Dir) NewestSnapshot() (file string, state *journal.State) {
	for _, f := range slices.Backward(snapshots.List(snapshots.Dir(d.Data))) {
		if state, err := readSnapshot(f.Path, d.pkiFiles.Cluster.Name, api.Decode); err == nil {
			return f.Path, state
		}
	}
	return "", nil
}

func readSnapshot(file, cluster string, decode journal.Decoder) (*journal.State, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	_, state, err := raftlog.ReadSaved(f, cluster, decode)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return state, nil
}

// Duplicate is the advice for a copy of a node that is running at original.
func (d *Dir) Duplicate(original, own string) error {
	return advice.New(
		fmt.Errorf("node %s is already running at %s, and this host (%s) has a copy of its data directory, as after cloning a virtual machine", d.nodeName(), original, own),
		advice.Option{Purpose: "stop this copy's pods and discard its identity, keeping the volumes' data (it can then join under another --name)", Commands: []string{d.purgeCommand()}},
		advice.Option{Purpose: "replace the other host with this one (then start this agent again)", Commands: []string{"troupe down  # on " + original}},
	)
}

// Superseded is the advice for a host whose identity the host at holder has taken over.
func (d *Dir) Superseded(holder, own string) error {
	return advice.New(
		fmt.Errorf("node %s is already running at %s, which took over its identity from this host (%s): the volumes on each host may have writes that the other lacks", d.nodeName(), holder, own),
		advice.Option{Purpose: "return to this host and its volumes' data (then start this agent again)", Commands: []string{"troupe down  # on " + holder}},
		advice.Option{Purpose: "continue with the other host, and keep the volumes' data here for recovery", Commands: []string{d.purgeCommand()}},
	)
}
