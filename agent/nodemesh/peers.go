package nodemesh

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
)

// The HTTP routes with which nodes query each other about the mesh.
const (
	topologyRoute = "/troupe/mesh/topology" // the phase and the peers
	viewRoute     = "/troupe/mesh/paths"    // the node's path to each peer
	checkRoute    = "/troupe/mesh/check"    // why the node cannot work without the mesh; empty if it can
	maxResponse   = 4 << 20
)

// Serve adds the routes for other nodes to next. sender returns "" unless a member sent the request.
func (m *Mesh) Serve(next http.Handler, sender func(*http.Request) string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		meshRoute := r.URL.Path == topologyRoute || r.URL.Path == viewRoute || r.URL.Path == checkRoute
		switch {
		case !meshRoute || r.TLS == nil:
			next.ServeHTTP(w, r)
		case sender(r) == "":
			http.Error(w, "this request needs the certificate of a member", http.StatusForbidden)
		case r.URL.Path == topologyRoute:
			_ = json.NewEncoder(w).Encode(m.Topology()) // fails only if the client is gone
		case r.URL.Path == checkRoute:
			if from, _ := m.Topology().Peer(sender(r)); !from.Server {
				http.Error(w, "this request needs the certificate of a server", http.StatusForbidden)
			} else if err := m.checkWithoutMesh(r.Context()); err != nil {
				_, _ = io.WriteString(w, err.Error())
			}
		default: // viewRoute
			body, _ := proto.Marshal(m.localView()) // fails only for invalid UTF-8, which localView removes
			_, _ = w.Write(body)
		}
	})
}

// Refresh updates the peers and their endpoints before [Mesh.Follow] runs. It saves nothing.
func (m *Mesh) Refresh(ctx context.Context, store *pki.Store, servers []string) {
	m.fetchTopology(ctx, store, servers)
	m.resolveEndpoints(ctx)
}

// fetchTopology asks the servers, also outside the mesh. A node that was down can lack the key of the
// leader, from which alone its replica would learn that key.
func (m *Mesh) fetchTopology(ctx context.Context, store *pki.Store, servers []string) {
	var requests sync.WaitGroup
	for _, address := range servers {
		requests.Go(func() {
			body, err := get(ctx, &http.Transport{TLSClientConfig: store.ToServer("http/1.1")}, "https://"+address+topologyRoute, requestTimeout)
			var t mesh.Topology
			if err == nil && json.Unmarshal(body, &t) == nil {
				m.adoptTopology(t, false) // unless it is older than the known one
			}
		})
	}
	requests.Wait()
}

// View returns a node's paths. Its Error says why they are unknown.
func (m *Mesh) View(ctx context.Context, node string) *messages.MeshNode {
	if node == m.node {
		return m.localView()
	}
	view := &messages.MeshNode{}
	if body, err := m.getFrom(ctx, node, viewRoute, requestTimeout); err != nil || proto.Unmarshal(body, view) != nil {
		view = &messages.MeshNode{Error: "its agent does not respond"}
	}
	view.Node = node
	return view
}

// getFrom requests a route from another node's agent. The transport selects the node. The URL's host is only the TLS
// server name that addresses the node itself instead of a server behind it.
func (m *Mesh) getFrom(ctx context.Context, node, route string, timeout time.Duration) ([]byte, error) {
	transport, err := m.cluster.Load().Transport(node)
	if err != nil {
		return nil, err
	}
	return get(ctx, transport, "https://"+pki.MachineName+route, timeout)
}

func get(ctx context.Context, transport *http.Transport, url string, timeout time.Duration) ([]byte, error) {
	defer transport.CloseIdleConnections()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	request.Close = true
	response, err := transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET %s: %s", url, response.Status)
	}
	return io.ReadAll(io.LimitReader(response.Body, maxResponse))
}
