package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"
)

// Keys in the stable store, in addition to Raft's own.
const (
	serverKey  = "ServerID"
	clusterKey = "Cluster"
	// historyKey holds a random ID that all servers of one log share, like etcd's cluster ID. Bootstrap
	// and Reset generate it. A server that is waiting to be added has none.
	historyKey = "History"
	joinKey    = "Join" // this server waits to be added

	catchUpKey       = "CatchingUp"    // set until the server has received the journal from a leader
	divergedKey      = "Diverged"      // set when the replica's checksum differs from the majority's
	rebuiltKey       = "Rebuilt"       // when the last rebuild began, in Unix seconds
	rebuildReasonKey = "RebuildReason" // reasonDamage or reasonChecksum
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

// singleNodeAddress is the Raft address of a server without a network transport.
const singleNodeAddress = "alone"

// loadIdentity checks the cluster name and loads the server ID, storing both on first use.
func (j *Journal) loadIdentity() error {
	cluster := j.stable.getString(clusterKey)
	if cluster != "" && j.options.Cluster != "" && cluster != j.options.Cluster {
		return fmt.Errorf("it belongs to cluster %q, not %q: specify that cluster name, or use a separate directory for this server",
			cluster, j.options.Cluster)
	}
	if cluster == "" && j.options.Cluster != "" {
		if err := j.stable.Set([]byte(clusterKey), []byte(j.options.Cluster)); err != nil {
			return err
		}
	}
	id := j.stable.getString(serverKey)
	if id == "" {
		id = cmp.Or(j.options.ID, uuid.NewString())
		if err := j.stable.Set([]byte(serverKey), []byte(id)); err != nil {
			return err
		}
	}
	j.id = raft.ServerID(id)
	j.rebuilt.reason = j.stable.getString(rebuildReasonKey)
	j.rebuilt.at, _ = strconv.ParseInt(j.stable.getString(rebuiltKey), 10, 64) // 0 if there was none
	return nil
}

// ID returns this server's Raft ID, which is stored in its directory.
func (j *Journal) ID() string { return string(j.id) }

// bootstrap initializes a new journal with this server as its only voter, unless the server is joining.
func (j *Journal) bootstrap(c *raft.Config) error {
	exists, err := j.hasState()
	if err != nil {
		return err
	}
	if exists {
		if j.stable.getString(historyKey) == "" { // created by an old release, or its stable store was regenerated
			return j.stable.Set([]byte(historyKey), []byte(uuid.NewString()))
		}
		return nil
	}
	joining := j.stable.getString(joinKey) != ""
	if joining && !j.options.Join && !j.options.HasPeers {
		return errors.New("this server started to join a cluster but was never added: join again, or remove the directory to create a new cluster")
	}
	if j.options.Join && !joining {
		if err := j.stable.Set([]byte(joinKey), []byte("true")); err != nil {
			return err
		}
	}
	if j.stable.getString(catchUpKey) != "" {
		return nil // the journal will come from a leader
	}
	if joining || j.options.Join {
		return j.stable.Set([]byte(catchUpKey), []byte("true"))
	}
	// An interrupted bootstrap may have stored a term, with which Raft would refuse to bootstrap.
	if err := j.stable.SetUint64([]byte(termKey), 0); err != nil {
		return err
	}
	if err := j.stable.Set([]byte(historyKey), []byte(uuid.NewString())); err != nil {
		return err
	}
	_, inmem := raft.NewInmemTransport(singleNodeAddress)
	address := inmem.LocalAddr()
	if j.options.Stream != nil {
		address = raft.ServerAddress(j.options.Address)
	}
	return raft.BootstrapCluster(c, j.logStore(), j.stable, j.snapshots, inmem, raft.Configuration{
		Servers: []raft.Server{{Suffrage: raft.Voter, ID: c.LocalID, Address: address}},
	})
}

// localHandshake returns this server's identity, as sent to peers.
func (j *Journal) localHandshake() handshake {
	return handshake{
		Version: wireVersion, From: string(j.id), Leads: j.leaderTerm.Load() != 0,
		Cluster: j.stable.getString(clusterKey), History: j.stable.getString(historyKey),
	}
}

// checkHandshake returns an error if this server must reject the peer. A new server adopts the peer's history ID.
func (j *Journal) checkHandshake(remote handshake) error {
	if j.stable.writes.pending() > 2*j.stallTimeout() {
		return errDiskStalled // connections would pile up on the stable store's lock
	}
	local := j.localHandshake()
	switch {
	case remote.Version != wireVersion:
		return fmt.Errorf("server %s uses version %d of the server protocol, and this server uses %d: run the same release on both", remote.From, remote.Version, wireVersion)
	case remote.To != local.From:
		return fmt.Errorf("this is server %s, not %s", local.From, remote.To)
	case remote.Cluster != "" && local.Cluster != "" && remote.Cluster != local.Cluster:
		return fmt.Errorf("server %s belongs to cluster %q, but server %s belongs to %q", local.From, local.Cluster, remote.From, remote.Cluster)
	case remote.Voter && j.CatchingUp(): // the peer must not count the vote of a server that has lost its log
		return errCatchingUp
	case remote.History == local.History:
		return j.admit(remote.peer())
	case remote.History == "":
		return fmt.Errorf("server %s has not been added to a cluster", remote.From)
	case local.History == "":
		// This server waits to be added. A status or read request does not add it; only a Raft connection does.
		if remote.Purpose != purposeRaft {
			return nil
		}
		return j.stable.Set([]byte(historyKey), []byte(remote.History)) // just added: adopt the cluster's history ID
	}
	return fmt.Errorf("the journals of server %s and server %s have different histories (the cluster was recovered without one of them, or they were never in the same cluster): stop the server whose data you want to discard, move its journal directory aside, and start it again", local.From, remote.From)
}
