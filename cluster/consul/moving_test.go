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

func TestRendezvousFindsServersOutsideTheMesh(t *testing.T) {
	var entries []api.ServiceEntry
	for _, meta := range []map[string]string{
		{metaMoving: "192.0.2.1:7420"},
		{metaNode: "a", metaMachine: "a", metaRoles: membership.Server, metaTLS: "192.0.2.2:7420"},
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
