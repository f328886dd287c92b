// Package removed records which servers were removed from the cluster. An unknown
// server may have joined recently, so a valid certificate is enough to accept it. A
// server whose removal this node has observed is rejected.
package removed

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"sync"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/observe"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/internal/checkedjson"
)

// Servers tracks the cluster's current and removed servers. It is safe for concurrent use.
type Servers struct {
	file string
	log  *slog.Logger

	hub atomic.Pointer[journal.Hub] // this node's replica of the cluster state; set by Follow

	mu   sync.RWMutex
	list serverList
}

// Server is a present or former server.
type Server struct {
	Node    string `json:"node"`
	Journal string `json:"journal"`           // the Raft server ID
	Witness bool   `json:"witness,omitempty"` // the server runs no pods
}

// serverList is the content of the file. Both maps are keyed by machine ID.
type serverList struct {
	Sequence uint64            `json:"sequence"` // of the state that the list was read from
	Servers  map[string]Server `json:"servers"`
	Removed  map[string]Server `json:"former"`
}

// Open loads the list from file, which need not exist.
func Open(file string, log *slog.Logger) (*Servers, error) {
	s := &Servers{file: file, log: log}
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err == nil {
		err = checkedjson.Unmarshal(text, &s.list)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the list of servers %s: %w", file, err)
	}
	return s, nil
}

// Refuse returns an error for a removed server, and for a worker node whose name now belongs to another host.
func (s *Servers) Refuse(who pki.Identity) error {
	if !who.Server {
		hub := s.hub.Load()
		if hub == nil {
			return nil
		}
		if _, there := hub.Get(api.Key{Resource: "nodes", Name: who.Node}); !there {
			return nil // the replica may be behind
		}
		return rights.Known(hub, who)
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	if was, ok := s.list.Removed[who.Machine]; ok {
		return fmt.Errorf("%w: node %q was deleted and is no longer a server: to add it again, run \"troupe down --purge --keep-volumes\" on it and join with a new token", rights.ErrRemoved, was.Node)
	}
	return nil
}

// Current returns the servers that were members last, by machine ID.
func (s *Servers) Current() map[string]Server {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return maps.Clone(s.list.Servers)
}

// Sequence returns the journal's sequence number at which [Servers.Current] was recorded.
func (s *Servers) Sequence() uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.list.Sequence
}

// HadJournal reports whether a current or removed server has that ID in the journal.
func (s *Servers) HadJournal(id string) bool { return s.NodeOf(id) != "" }

// NodeOf returns the node name of the current or removed server with that ID in the journal, or "".
func (s *Servers) NodeOf(id string) string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, servers := range []map[string]Server{s.list.Servers, s.list.Removed} {
		for _, server := range servers {
			if server.Journal == id {
				return server.Node
			}
		}
	}
	return ""
}

// Journal returns the Raft ID of a removed server, or "".
func (s *Servers) Journal(machine string) string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.list.Removed[machine].Journal
}

// Follow updates s from a replica until ctx ends.
func (s *Servers) Follow(ctx context.Context, hub *journal.Hub) {
	s.hub.Store(hub)
	observe.Aspect(ctx, hub, "nodes", idsOf, s.update) // ignores changes to a Node that leave its IDs the same
}

// ids are the machine ID and the Raft ID of a Node. Only a server has both.
type ids struct{ machine, journal string }

func idsOf(node api.Object) ids {
	return ids{node.GetAnnotations()[pki.MachineAnnotation], node.GetAnnotations()[api.JournalAnnotation]}
}

func (s *Servers) update(state *journal.State) {
	servers := map[string]Server{}
	for _, r := range state.List("nodes", "") {
		node, err := journal.Decode[*corev1.Node](r)
		if err != nil {
			s.log.Warn("cannot decode a Node", "node", r.Key.Name, "error", err)
			return
		}
		if has := idsOf(node); has.machine != "" && has.journal != "" {
			servers[has.machine] = Server{node.Name, has.journal, witness.Is(node)}
		}
	}
	next, gone := s.list.next(state.Seq(), servers)
	if maps.Equal(next.Servers, s.list.Servers) && maps.Equal(next.Removed, s.list.Removed) {
		return
	}
	for _, machine := range gone {
		s.log.Info("a server was removed from the cluster", "peer", next.Removed[machine].Node, "machine", machine)
	}
	s.mu.Lock()
	s.list = next
	s.mu.Unlock()
	if err := write(s.file, next); err != nil {
		s.log.Warn("cannot save the list of servers for the next start", "error", err)
	}
}

// next returns the list for the given current servers, and the machine IDs that were just removed. It ignores
// an older state, which a replica has during startup, and a state without servers, which a deleted node sees.
func (k serverList) next(sequence uint64, servers map[string]Server) (next serverList, gone []string) {
	if sequence == 0 || sequence < k.Sequence || len(servers) == 0 {
		return k, nil
	}
	next = serverList{Sequence: sequence, Servers: servers, Removed: map[string]Server{}}
	maps.Copy(next.Removed, k.Removed)
	for machine, was := range k.Servers {
		if _, ok := servers[machine]; !ok {
			next.Removed[machine] = was
			gone = append(gone, machine)
		}
	}
	for machine := range servers { // a removed server can join again
		delete(next.Removed, machine)
	}
	return next, gone
}

func write(file string, k serverList) error {
	text, err := checkedjson.Marshal(k)
	if err != nil {
		return err
	}
	return atomicfile.WriteSync(file, text, 0o600)
}
