package nodemesh

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"reflect"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/internal/checkedjson"
	"github.com/troupe-sh/troupe/netproxy/wireguard"
)

// Saved is the content of the mesh's file.
type Saved = wireguard.Saved

// Load reads the file. A damaged one counts as missing, because the replica has the peers too.
func Load(file string, log *slog.Logger) Saved {
	saved, err := wireguard.ReadSaved(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("ignoring the saved peers of the WireGuard mesh", "file", file, "error", err)
		return Saved{}
	}
	return saved
}

// save writes the file if its content has changed, and removes it once the mesh is off. It returns
// the topology with which the next agent starts.
func (m *Mesh) save() (mesh.Topology, error) {
	m.saving.Lock()
	defer m.saving.Unlock()
	next := m.stateToSave()
	// A new version number alone is not worth a write.
	previous := m.saved
	previous.Topology.Version = next.Topology.Version
	if reflect.DeepEqual(next, previous) {
		return next.Topology, nil
	}
	if err := write(m.config.File, next); err != nil {
		return mesh.Topology{}, fmt.Errorf("save the peers of the WireGuard mesh: %w", err)
	}
	m.saved = next
	return next.Topology, nil
}

// stateToSave returns the file's desired content, and forgets the endpoints of removed nodes.
func (m *Mesh) stateToSave() Saved {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.topology.Active() {
		return Saved{}
	}
	endpoints := map[string]netip.AddrPort{}
	maps.Copy(endpoints, m.savedEndpoints)
	maps.Copy(endpoints, m.plan.Learned())
	maps.DeleteFunc(endpoints, func(node string, _ netip.AddrPort) bool {
		_, member := m.topology.Peer(node)
		return !member
	})
	m.savedEndpoints = endpoints
	return Saved{Topology: m.topology, Endpoints: endpoints, Address: m.config.Addresses().Own}
}

func write(file string, s Saved) error {
	if !s.Topology.Active() {
		if err := os.Remove(file); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	text, err := checkedjson.Marshal(s)
	if err != nil {
		return err
	}
	return atomicfile.WriteSync(file, text, 0o600)
}
