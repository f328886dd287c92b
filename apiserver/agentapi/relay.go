package agentapi

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strconv"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/troupe-sh/troupe/cluster/listener"
	"github.com/troupe-sh/troupe/messages"
)

const (
	nodeHeader    = "Troupe-Node"       // the target node
	relayedHeader = "Troupe-Relayed-By" // the node that forwarded the call; prevents a second hop
)

// Relay configures the forwarding of calls to other nodes' agents.
type Relay struct {
	// Address is where another node's agent listens, HOST:PORT.
	Address func(node string) (string, error)
	// Transport uses HTTP/2 and authenticates as this node.
	Transport http.RoundTripper
	// Connect opens a connection to another node's agent. The caller must close it.
	Connect func(node string, options ...grpc.DialOption) (*grpc.ClientConn, error)
}

// localOrForward reports whether a call is for this node. If not, it forwards the call or writes an error.
func (s *Server) localOrForward(w http.ResponseWriter, r *http.Request) bool {
	node, localNode := r.Header.Get(nodeHeader), s.deps.Version.GetNode()
	if node == "" || node == localNode {
		return true
	}
	ctx := r.Context()
	// The call does not reach the local gRPC server, so build the peer information that authorization expects.
	from := &peer.Peer{}
	if r.TLS != nil {
		from.AuthInfo = credentials.TLSInfo{State: *r.TLS}
	}
	wholeService := "/" + messages.Agent_ServiceDesc.ServiceName + "/" // forwarding is not authorized per method
	switch err := s.authorize(peer.NewContext(ctx, from), wholeService); {
	case err != nil:
		writeGRPCError(w, codes.PermissionDenied, err.Error())
		return false
	case s.deps.Relay == nil:
		writeGRPCError(w, codes.NotFound, fmt.Sprintf("node %q not found: this is a single-node cluster, and its node is %q", node, localNode))
		return false
	case r.Header.Get(relayedHeader) != "":
		writeGRPCError(w, codes.Unavailable, fmt.Sprintf("node %s forwarded the request to node %s instead of node %s: try again", r.Header.Get(relayedHeader), localNode, node))
		return false
	}
	address, err := s.deps.Relay.Address(node)
	if err != nil {
		writeGRPCError(w, codes.NotFound, err.Error())
		return false
	}
	proxy := &httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) {
			p.SetURL(&url.URL{Scheme: "https", Host: address})
			p.Out.Header.Set(relayedHeader, localNode)
			p.Out.Header.Set("Te", "trailers") // gRPC requires this hop-by-hop header
		},
		// No FlushInterval: streams are flushed anyway, and the headers of an error must end the stream.
		Transport: s.deps.Relay.Transport,
		ErrorLog:  slog.NewLogLogger(s.deps.Log.Handler(), slog.LevelDebug),
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			writeGRPCError(w, codes.Unavailable, fmt.Sprintf("node %s is not responding at %s: %v", node, address, err))
		},
	}
	proxy.ServeHTTP(w, r.WithContext(listener.Want(r.Context(), node))) // Want: the peer must authenticate as node
	return false
}

// writeGRPCError answers a call with an error and nothing else
// (https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md#responses).
func writeGRPCError(w http.ResponseWriter, code codes.Code, message string) {
	h := w.Header()
	h.Set("Content-Type", "application/grpc")
	h.Set("Grpc-Status", strconv.Itoa(int(code)))
	h.Set("Grpc-Message", url.PathEscape(message))
	w.WriteHeader(http.StatusOK)
}
