package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/atomicfile"
)

// This file checks and recovers a journal that is not open, as etcdutl does for etcd. Old files are never
// deleted but "set aside" in a subdirectory. The ballot is the file with Raft's term and vote and the
// server's identity; the watermark is a separate record of how far the journal had progressed.

// Report describes a journal on disk.
type Report struct {
	Entries    uint64   // how many log entries the snapshot and the log cover
	Damage     error    // a [*DamageError], or nil
	Repairable []string // damaged files that [Open] sets aside without losing data
	CatchingUp bool     // the server has yet to receive the journal from a leader
	SetAside   []string // directories with files from earlier repairs
}

// Check reads every file of a journal that is not open, and changes nothing.
func Check(o Options) (Report, error) {
	inspected, err := inspectWithWatermark(o)
	if err != nil {
		return Report{}, err
	}
	r := Report{Entries: inspected.readableIndex, Damage: inspected.damage(o), CatchingUp: inspected.catchingUp()}
	if r.Damage == nil {
		r.Repairable = slices.Concat(inspected.corruptSnapshots, inspected.obsoleteSegments)
		if inspected.ballotLost() {
			r.Repairable = append(r.Repairable, ballotFile)
		}
	}
	r.SetAside, err = setAsideDirs(o.Dir)
	return r, err
}

// ClusterOf returns the name of the cluster that the journal in dir belongs to; "" if the
// journal is a single node's, or if its ballot is unreadable.
func ClusterOf(dir string) (string, error) {
	data, err := readOptional(filepath.Join(dir, ballotFile))
	if err != nil {
		return "", err
	}
	slot, _ := parseBallot(data) // Open reports damage
	return slot.getString(clusterKey), nil
}

// Readable returns the state that [Reset] would continue from; it is empty if nothing is
// readable. The journal must not be open.
func Readable(o Options) (*journal.State, error) {
	inspected, err := inspectWithWatermark(o)
	if err != nil {
		return nil, err
	}
	s, err := inspected.bestSalvage(o.Decode)
	if err != nil {
		return nil, err
	}
	return s.state, nil
}

// bestSalvage returns the newest state that can be read. If the journal is empty or still catching up, it
// also considers the files that earlier repairs have set aside.
func (i *inspection) bestSalvage(decode journal.Decoder) (*salvage, error) {
	best, err := i.salvage(decode)
	if err != nil {
		return best, err
	}
	if best.index > 0 && !i.catchingUp() {
		return best, nil
	}
	dirs, err := setAsideDirs(i.dir)
	if err != nil {
		return nil, err
	}
	for _, dir := range dirs {
		old, err := inspect(dir, watermark{})
		if err != nil {
			return nil, err
		}
		s, err := old.salvage(decode)
		if err != nil {
			return nil, err
		}
		if s.state.Seq() > best.state.Seq() {
			best = s
		}
	}
	return best, nil
}

// ErrNothingReadable reports that [Reset] found no state to recover.
var ErrNothingReadable = errors.New("the directory contains no journal")

// Reset replaces the journal in o.Dir, which is not open and may be damaged, with one whose
// only voter is this server, at o.Address. choose receives the readable state and returns the
// new one. The old files are set aside.
//
// The state begins a new incarnation, above every sequence number that the server has seen.
// The journal gets a new history ID (like etcd's cluster ID),
// so servers that still have the old one are refused.
func Reset(o Options, choose func(readable *journal.State) (*journal.State, error)) error {
	if err := reset(o, choose); err != nil {
		return fmt.Errorf("journal %s: %w", o.Dir, err)
	}
	return nil
}

func reset(o Options, choose func(*journal.State) (*journal.State, error)) error {
	if err := o.applyDefaults(); err != nil {
		return err
	}
	lock, err := lockFile(filepath.Join(o.Dir, lockName))
	if err != nil {
		return err
	}
	defer lock.Close()
	inspected, err := inspectWithWatermark(o)
	if err != nil {
		return err
	}
	salvaged, err := inspected.bestSalvage(o.Decode)
	if err != nil {
		return err
	}
	state, err := choose(salvaged.state)
	if err != nil {
		return err
	}
	lastIncarnation := max(salvaged.state.Incarnation(), inspected.watermark.Incarnation)
	lastSeq := max(salvaged.state.Seq(), inspected.watermark.Seq)
	state = state.RaisedAbove(lastIncarnation, lastSeq)
	// The new journal is a single snapshot, which follows every entry that the server is known to have stored.
	index := max(salvaged.index, inspected.requiredIndex) + 1
	term := max(salvaged.term, inspected.lastTerm(), 1)
	self := raft.Server{
		Suffrage: raft.Voter,
		ID:       raft.ServerID(cmp.Or(inspected.ballot.getString(serverKey), o.ID, uuid.NewString())),
		Address:  raft.ServerAddress(cmp.Or(o.Address, singleNodeAddress)),
	}
	if _, err := setAsideAll(o.Dir); err != nil {
		return err
	}
	// The ballot comes first, so that the old history is never used with the new state.
	err = inspected.writeBallot(o, map[string][]byte{
		serverKey: []byte(self.ID), clusterKey: []byte(o.Cluster), historyKey: []byte(uuid.NewString()),
		termKey: endian.AppendUint64(nil, term+1),
	})
	if err != nil {
		return err
	}
	store, err := openSnapshots(o.Dir, o.Log)
	if err != nil {
		return err
	}
	sink, err := store.Create(raft.SnapshotVersionMax, index, term, raft.Configuration{Servers: []raft.Server{self}}, index, nil)
	if err != nil {
		return err
	}
	if err := state.Encode(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return errors.Join(sink.Close(), atomicfile.SyncDir(o.Dir))
}
