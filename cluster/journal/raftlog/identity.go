package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"
)

// The ballot's values beside raft's.
const (
	serverKey  = "ServerID"
	clusterKey = "Cluster"
	// historyKey names what the servers of a journal have in common: made with
	// the journal, and anew by Recover. A server that waits to be added has none.
	historyKey = "History"
	joinKey    = "Join" // this server waits to be added

	catchUpKey    = "CatchingUp"    // set until the server has received the journal from a leader
	divergedKey   = "Diverged"      // set when the replica's checksum differs from the majority's
	rebuiltKey    = "Rebuilt"       // when the last rebuild began, in Unix seconds
	rebuiltWhyKey = "RebuildReason" // reasonDamage or reasonChecksum
)

// Why a replica was rebuilt.
const (
	reasonDamage   = "damage"
	reasonChecksum = "checksum"
)

// lastRebuild is the zero value if the replica was never rebuilt.
type lastRebuild struct {
	reason string
	at     int64 // Unix seconds
}

// aloneAddress is the address of a server without a stream.
const aloneAddress = "alone"

// identify reads who this server is, and decides it for a new one.
func (j *Journal) identify() error {
	cluster := j.ballot.text(clusterKey)
	if cluster != "" && j.options.Cluster != "" && cluster != j.options.Cluster {
		return fmt.Errorf("it belongs to cluster %q, not %q: specify that cluster name, or use a separate directory for this server",
			cluster, j.options.Cluster)
	}
	if cluster == "" && j.options.Cluster != "" {
		if err := j.ballot.Set([]byte(clusterKey), []byte(j.options.Cluster)); err != nil {
			return err
		}
	}
	id := j.ballot.text(serverKey)
	if id == "" {
		id = cmp.Or(j.options.ID, uuid.NewString())
		if err := j.ballot.Set([]byte(serverKey), []byte(id)); err != nil {
			return err
		}
	}
	j.id = raft.ServerID(id)
	j.rebuilt.reason = j.ballot.text(rebuiltWhyKey)
	j.rebuilt.at, _ = strconv.ParseInt(j.ballot.text(rebuiltKey), 10, 64) // 0 if there was none
	return nil
}

// ID is this server's id among the servers: that of its directory.
func (j *Journal) ID() string { return string(j.id) }

// bootstrap makes this server the only voter of a new journal, unless it is to
// join one.
func (j *Journal) bootstrap(c *raft.Config) error {
	begun, err := j.begun()
	if err != nil {
		return err
	}
	if begun {
		if j.ballot.text(historyKey) == "" { // created by an old release, or its ballot was regenerated
			return j.ballot.Set([]byte(historyKey), []byte(uuid.NewString()))
		}
		return nil
	}
	waits := j.ballot.text(joinKey) != ""
	if waits && !j.options.Join && !j.options.HasPeers {
		return errors.New("this server started to join a cluster but was never added: join again, or remove the directory to create a new cluster")
	}
	if j.options.Join && !waits {
		if err := j.ballot.Set([]byte(joinKey), []byte("true")); err != nil {
			return err
		}
	}
	if j.ballot.text(catchUpKey) != "" {
		return nil
	}
	if waits || j.options.Join {
		return j.ballot.Set([]byte(catchUpKey), []byte("true"))
	}
	if err := j.ballot.SetUint64([]byte(termKey), 0); err != nil {
		return err
	}
	if err := j.ballot.Set([]byte(historyKey), []byte(uuid.NewString())); err != nil {
		return err
	}
	_, alone := raft.NewInmemTransport(aloneAddress)
	address := alone.LocalAddr()
	if j.options.Stream != nil {
		address = raft.ServerAddress(j.options.Address)
	}
	return raft.BootstrapCluster(c, j.logStore(), j.ballot, j.kept, alone, raft.Configuration{
		Servers: []raft.Server{{Suffrage: raft.Voter, ID: c.LocalID, Address: address}},
	})
}

// greeting is what this server says of itself.
func (j *Journal) greeting() greeting {
	return greeting{
		Version: wireVersion, From: string(j.id), Leads: j.term.Load() != 0,
		Cluster: j.ballot.text(clusterKey), History: j.ballot.text(historyKey),
	}
}

// check tells whether this server talks to the one that greets.
func (j *Journal) check(from greeting) error {
	if j.ballot.writes.pending() > 2*j.stallTimeout() {
		return errDiskStalled // connections would pile up behind the ballot's lock
	}
	own := j.greeting()
	switch {
	case from.Version != wireVersion:
		return fmt.Errorf("server %s uses version %d of the server protocol, and this server uses %d: run the same release on both", from.From, from.Version, wireVersion)
	case from.To != own.From:
		return fmt.Errorf("this is server %s, not %s", own.From, from.To)
	case from.Cluster != "" && own.Cluster != "" && from.Cluster != own.Cluster:
		return fmt.Errorf("server %s belongs to cluster %q, but server %s belongs to %q", own.From, own.Cluster, from.From, from.Cluster)
	case from.Voter && j.CatchingUp():
		return errCatchingUp
	case from.History == own.History:
		return j.admit(from.peer())
	case from.History == "":
		return fmt.Errorf("server %s has not been added to a cluster", from.From)
	case own.History == "":
		if from.Purpose != purposeRaft {
			return nil
		}
		return j.ballot.Set([]byte(historyKey), []byte(from.History)) // it was added
	}
	return fmt.Errorf("the journals of server %s and server %s have different histories (the cluster was recovered without one of them, or they were never in the same cluster): stop the server whose data you want to discard, move its journal directory aside, and start it again", own.From, from.From)
}
