package nodechecker

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/api/nodecheck"
)

const (
	path           = "/troupe/node-checks"
	maxBodyBytes   = 64 << 10
	requestTimeout = 20 * time.Second
)

// Check implements [nodecheck.Agents].
func (c *Checker) Check(ctx context.Context, requests map[string]nodecheck.Request) map[string]nodecheck.Response {
	return forEach(slices.Collect(maps.Keys(requests)), func(node string) nodecheck.Response {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		if node == c.Node {
			return c.checkLocally(ctx, requests[node])
		}
		response, err := c.call(ctx, node, requests[node])
		if err != nil {
			c.Log.Debug("a node did not respond to a check", "node", node, "error", err)
			return nodecheck.Response{}
		}
		return response
	})
}

// call uses a new connection. A node that accepts none, as with a full conntrack table, therefore gets no verdict.
func (c *Checker) call(ctx context.Context, node string, request nodecheck.Request) (response nodecheck.Response, err error) {
	transport, err := c.Transport(node)
	if err != nil {
		return response, err
	}
	defer transport.CloseIdleConnections()
	body, err := json.Marshal(request)
	if err != nil {
		return response, err
	}
	// The host name is a placeholder: the transport connects to the node.
	post, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://node"+path, bytes.NewReader(body))
	if err != nil {
		return response, err
	}
	reply, err := transport.RoundTrip(post)
	if err != nil {
		return response, err
	}
	defer reply.Body.Close()
	if reply.StatusCode != http.StatusOK {
		return response, fmt.Errorf("unexpected status %s", reply.Status)
	}
	err = json.NewDecoder(io.LimitReader(reply.Body, maxBodyBytes)).Decode(&response)
	return response, err
}

// Serve handles the leader's requests, and passes all others to next.
func (c *Checker) Serve(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != path || !c.FromLeader(r) {
			next.ServeHTTP(w, r)
			return
		}
		var request nodecheck.Request
		if err := json.NewDecoder(io.LimitReader(r.Body, maxBodyBytes)).Decode(&request); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		_ = json.NewEncoder(w).Encode(c.checkLocally(r.Context(), request)) // the leader may have stopped waiting
	})
}
