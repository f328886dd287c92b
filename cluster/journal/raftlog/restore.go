package raftlog

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// Saved is the header of a snapshot file written by [Journal.SaveSnapshot].
// Sequence corresponds to etcd's revision, and Incarnation increases with each restore or recovery.
type Saved struct {
	Cluster     string    `json:"cluster"` // empty if the cluster has no name
	Incarnation uint64    `json:"incarnation"`
	Sequence    uint64    `json:"sequence"`
	Objects     int       `json:"objects"`
	Time        time.Time `json:"time"`
}

// A snapshot file is savedMagic, a line with the header as JSON and its CRC-32C in hexadecimal, and
// the output of journal.State.Encode, which ends with its own checksum.
const savedMagic = "troupe snapshot 1\n"

// partSize is the number of snapshot bytes per log entry during a restore.
const partSize = 1 << 20

// SaveSnapshot writes this server's current state. A partitioned server's may be stale; call ReadIndex
// and Hub.Reached first to rule that out.
func (j *Journal) SaveSnapshot(w io.Writer) (Saved, error) {
	state := j.Hub().Snapshot()
	saved := Saved{
		Cluster: j.stable.getString(clusterKey), Incarnation: state.Incarnation(), Sequence: state.Seq(),
		Objects: state.Len(), Time: time.Now().UTC(),
	}
	header, err := json.Marshal(saved)
	if err == nil {
		_, err = fmt.Fprintf(w, "%s%s %08x\n", savedMagic, header, crc32.Checksum(header, castagnoli))
	}
	if err == nil {
		err = state.Encode(w)
	}
	if err != nil {
		return Saved{}, fmt.Errorf("save snapshot: %w", err)
	}
	return saved, nil
}

// Restore replaces the cluster state with a snapshot from SaveSnapshot. It must run on the leader. The
// snapshot is verified first and then replicated through the log, so it takes effect on all servers or
// on none. It starts a new incarnation above all earlier sequence numbers: watchers get ErrGone, and
// leadership is announced again with the new epoch. amend receives the saved and the current state,
// and returns changes to apply to the saved one.
func (j *Journal) Restore(ctx context.Context, r io.Reader, amend func(saved, current *journal.State) ([]journal.Change, error)) (Saved, error) {
	saved, state, err := ReadSaved(r, j.stable.getString(clusterKey), j.options.Decode)
	if err != nil {
		return Saved{}, fmt.Errorf("restore: %w; no objects were restored", err)
	}
	j.proposeMu.Lock() // the parts must be consecutive in the log
	defer j.proposeMu.Unlock()
	term := j.leaderTerm.Load()
	if term == 0 {
		return Saved{}, fmt.Errorf("restore: %w", journal.ErrNotLeader)
	}
	changes, err := amend(state, j.Hub().Snapshot())
	if err == nil {
		state, err = state.Amended(changes)
	}
	var b bytes.Buffer
	if err == nil {
		err = state.Encode(&b)
	}
	if err != nil {
		return Saved{}, fmt.Errorf("restore: %w; no objects were restored", err)
	}
	saved.Objects = state.Len()
	data := b.Bytes()
	id := uuid.NewString()
	for part := 0; len(data) > 0; part++ {
		n := min(len(data), partSize)
		current := j.Hub().Snapshot()
		err := j.Propose(ctx, journal.Entry{
			Epoch: journal.Epoch{Incarnation: current.Incarnation(), Term: term}, Base: current.Seq(),
			Time:    time.Now().UnixNano(),
			Restore: &journal.Restore{ID: id, Part: part, Last: n == len(data), Data: data[:n]},
		})
		if err != nil {
			return Saved{}, fmt.Errorf("restore: %w", err)
		}
		data = data[n:]
	}
	return saved, nil
}

// ReadSaved reads and verifies a state that SaveSnapshot wrote. It refuses the state of
// a cluster with another name, unless cluster is empty.
func ReadSaved(r io.Reader, cluster string, decode journal.Decoder) (Saved, *journal.State, error) {
	var saved Saved
	b := bufio.NewReader(r)
	magic := make([]byte, len(savedMagic))
	n, err := io.ReadFull(b, magic)
	tooShort := errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) // reported as a wrong header
	if err != nil && !tooShort {
		return saved, nil, err
	}
	if string(magic[:n]) != savedMagic {
		return saved, nil, fmt.Errorf("header is %q, expected %q: not a snapshot, or written by a newer release", magic[:n], savedMagic)
	}
	line, err := b.ReadString('\n')
	if errors.Is(err, io.EOF) {
		return saved, nil, errors.New("the snapshot header is truncated")
	} else if err != nil {
		return saved, nil, err
	}
	header, sum, _ := cutLast(strings.TrimSuffix(line, "\n"), " ")
	if sum != fmt.Sprintf("%08x", crc32.Checksum([]byte(header), castagnoli)) {
		return saved, nil, errors.New("the snapshot header is damaged")
	}
	if err := json.Unmarshal([]byte(header), &saved); err != nil {
		return saved, nil, fmt.Errorf("decode the snapshot header: %w", err)
	}
	if saved.Cluster != "" && cluster != "" && saved.Cluster != cluster {
		return saved, nil, fmt.Errorf(`the snapshot belongs to cluster %q, but this cluster is %q: restore it on a fresh node started with "troupe up --cluster %[1]s"`, saved.Cluster, cluster)
	}
	state, err := journal.DecodeState(b, decode)
	if err != nil {
		return saved, nil, err
	}
	if state.Seq() != saved.Sequence || state.Incarnation() != saved.Incarnation {
		return saved, nil, fmt.Errorf("the snapshot is damaged: its header specifies change %d of incarnation %d, but its body has change %d of %d",
			saved.Sequence, saved.Incarnation, state.Seq(), state.Incarnation())
	}
	return saved, state, nil
}

func cutLast(s, sep string) (before, after string, found bool) {
	if i := strings.LastIndex(s, sep); i >= 0 {
		return s[:i], s[i+len(sep):], true
	}
	return s, "", false
}
