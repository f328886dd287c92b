// Package peers carries calls between the ingress proxies of different nodes, over the agents'
// mutually authenticated TLS port. It implements [ingress.Peers].
package peers

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/netproxy/ingress"
	"github.com/troupe-sh/troupe/netproxy/ingress/table"
)

const (
	prefix    = "/troupe/ingress/"
	drainPath = prefix + "drain"
	statsPath = prefix + "stats"

	maxConcurrent    = 64
	maxResponseBytes = 16 << 20
)

// Local is this node's proxy, as other nodes use it.
type Local struct {
	Drain func(ingress.Drain) ingress.Drained
	Stats func(context.Context) (*table.Stats, error)
}

// Serve handles the calls of other nodes and passes every other request to next. sender returns
// the node that a request comes from, or "" if it comes from no node of the cluster.
func Serve(next http.Handler, sender func(*http.Request) string, local Local) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.URL.Path, prefix) || sender(r) == "" {
			next.ServeHTTP(w, r)
			return
		}
		query := r.URL.Query()
		var response any
		var err error
		switch r.URL.Path {
		case drainPath:
			var addr netip.Addr
			addr, err = netip.ParseAddr(query.Get("address"))
			if err == nil {
				response = local.Drain(ingress.Drain{UID: types.UID(query.Get("uid")), Addr: addr, LocalOnly: true})
			}
		case statsPath:
			response, err = local.RouteStats(r.Context(), query.Get("namespace"), query.Get("name"))
		default:
			http.NotFound(w, r)
			return
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_ = json.NewEncoder(w).Encode(response) // the caller may have left
	})
}

// RouteStats returns the counters of the routes of the objects with a namespace and name.
// An empty namespace or name matches all.
func (l Local) RouteStats(ctx context.Context, namespace, name string) ([]table.RouteStats, error) {
	stats, err := l.Stats(ctx)
	if err != nil || stats == nil {
		return nil, err
	}
	return slices.DeleteFunc(stats.Routes, func(r table.RouteStats) bool {
		otherNamespace := namespace != "" && r.Route.Namespace != namespace
		otherName := name != "" && r.Route.Name != name
		return otherNamespace || otherName
	}), nil
}

// Client calls other nodes. It is a function that returns a new transport to a node.
type Client func(node string) (*http.Transport, error)

// Drain implements [ingress.Peers].
func (c Client) Drain(ctx context.Context, nodes []string, uid types.UID, addr netip.Addr) error {
	var calls errgroup.Group
	calls.SetLimit(maxConcurrent)
	for _, node := range nodes {
		calls.Go(func() error {
			var response ingress.Drained
			err := c.get(ctx, node, drainPath, url.Values{"uid": {string(uid)}, "address": {addr.String()}}, &response)
			if err == nil && !response.Done {
				err = fmt.Errorf("node %s has requests in flight", node)
			}
			return err
		})
	}
	return calls.Wait()
}

// RouteStats is [Local.RouteStats] on another node.
func (c Client) RouteStats(ctx context.Context, node, namespace, name string) (routes []table.RouteStats, err error) {
	err = c.get(ctx, node, statsPath, url.Values{"namespace": {namespace}, "name": {name}}, &routes)
	return routes, err
}

func (c Client) get(ctx context.Context, node, path string, query url.Values, result any) error {
	transport, err := c(node)
	if err != nil {
		return err
	}
	defer transport.CloseIdleConnections()
	// The host name is a placeholder: the transport connects to the node.
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://node"+path+"?"+query.Encode(), nil)
	if err != nil {
		return err
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return fmt.Errorf("node %s: %w", node, err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("node %s: %s", node, response.Status)
	}
	return json.NewDecoder(io.LimitReader(response.Body, maxResponseBytes)).Decode(result)
}
