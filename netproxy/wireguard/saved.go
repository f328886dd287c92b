package wireguard

import (
	"net/netip"
	"os"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/internal/checkedjson"
)

// SavedFile holds a [Saved] in the data directory.
const SavedFile = "mesh.json"

// Saved is what a node needs to bring the mesh up without any other node. It contains no secret.
type Saved struct {
	Topology  mesh.Topology             `json:"topology"`
	Endpoints map[string]netip.AddrPort `json:"endpoints,omitempty"` // that worked last, by node
	Address   netip.Addr                `json:"address,omitzero"`    // the host's own
}

// ReadSaved reads and verifies file.
func ReadSaved(file string) (saved Saved, _ error) {
	text, err := os.ReadFile(file)
	if err == nil {
		err = checkedjson.Unmarshal(text, &saved)
	}
	return saved, err
}
