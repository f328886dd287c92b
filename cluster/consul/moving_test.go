package consul

import (
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"github.com/hashicorp/consul/api"

	"github.com/troupe-sh/troupe/cluster/membership"
)

// A node whose address has changed looks up the servers through a Rendezvous. It may be unable to use the WireGuard
// mesh, so it needs the servers' host addresses. Server b must therefore be returned with its metaOutside address. The
// worker is omitted, and the caller is node n1 (registration in view_test.go), which is none of these entries.
func TestRendezvousFindsServersOutsideTheMesh(t *testing.T) {
	var entries []api.ServiceEntry
	for _, meta := range []map[string]string{
		{metaMoving: "192.0.2.1:7420"}, // a server that is moving too
		{metaNode: "a", metaMachine: "a", metaRoles: membership.Server, metaTLS: "192.0.2.2:7420"},
		// This server's TLS address is in the mesh.
		{metaNode: "b", metaMachine: "b", metaRoles: membership.Server, metaTLS: "10.42.3.1:7420", metaOutside: "192.0.2.3:7420"},
		{metaNode: "worker", metaMachine: "worker", metaTLS: "192.0.2.4:7420"},
	} {
		entries = append(entries, api.ServiceEntry{Service: &api.AgentService{Meta: meta}})
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(entries) // the client reports a failure
	}))
	defer server.Close()
	r, err := NewRendezvous(Config{Name: "x", Address: server.URL, Self: registration(1).Member, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	want := []string{"192.0.2.1:7420", "192.0.2.2:7420", "192.0.2.3:7420"}
	if got, err := r.Servers(t.Context()); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}
