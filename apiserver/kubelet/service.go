package kubelet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
)

// The paths of the [Service] on a server's TLS port.
const (
	reviewPath      = "/troupe/kubelet/review"
	certificatePath = "/troupe/kubelet/certificate"
)

const (
	maxMessage      = 256 << 10
	maxSubresources = 2
)

// Service reviews requests and signs serving certificates for the other nodes' kubelet APIs.
// A node can ask only about itself.
type Service struct {
	// Sender returns the member of the cluster that sent a request; empty for any other client.
	Sender func(*http.Request) string
	Review func(ctx context.Context, node string, q Request) Decision
	Store  *pki.Store   // signs the certificates
	Hub    *journal.Hub // this node's replica of the cluster state
}

// Before serves the Service's paths and passes all other requests to next.
func (s Service) Before(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isServicePath := r.URL.Path == reviewPath || r.URL.Path == certificatePath
		if r.Method != http.MethodPost || !isServicePath {
			next.ServeHTTP(w, r)
			return
		}
		switch node := s.Sender(r); {
		case node == "":
			http.Error(w, "only the nodes of this cluster can use this endpoint", http.StatusForbidden)
		case r.URL.Path == reviewPath:
			s.review(w, r, node)
		default:
			s.sign(w, r, node)
		}
	})
}

func (s Service) review(w http.ResponseWriter, r *http.Request, node string) {
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(reviewTimeout)) // a test's writer has no deadlines
	var q Request
	err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxMessage)).Decode(&q)
	if err != nil || len(q.Subresources) > maxSubresources {
		http.Error(w, "invalid review request", http.StatusBadRequest)
		return
	}
	_ = json.NewEncoder(w).Encode(s.Review(r.Context(), node, q)) // fails only if the client is gone
}

// sign responds with a serving certificate for the key of node's client certificate and the request's source address.
func (s Service) sign(w http.ResponseWriter, r *http.Request, node string) {
	source, err := netip.ParseAddrPort(r.RemoteAddr)
	addr := source.Addr().Unmap()
	if err == nil {
		err = s.checkAddress(node, addr)
	}
	if err != nil {
		http.Error(w, fmt.Sprintf("cannot certify %s for node %s: %v", addr, node, err), http.StatusForbidden)
		return
	}
	c, err := s.Store.SignKubelet(node, r.TLS.PeerCertificates[0].PublicKey, addr)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	_, _ = w.Write(c.Raw) // fails only if the client is gone
}

// checkAddress returns why node must not get a certificate for addr, the source address of its
// request. A node reports its own InternalIP, so that alone proves nothing: with a certificate
// for an address of the API, a worker could collect other clients' tokens.
func (s Service) checkAddress(node string, addr netip.Addr) error {
	if s.Store.Cluster().Services.Contains(addr) || s.Store.Certificate().VerifyHostname(addr.String()) == nil {
		return errors.New("it is reserved for the API server or for Services")
	}
	nodes, err := journal.List[*corev1.Node](s.Hub, "")
	if err != nil {
		return err
	}
	reported := false
	for _, n := range nodes {
		for _, a := range n.Status.Addresses {
			if a.Type != corev1.NodeInternalIP || a.Address != addr.String() {
				continue
			}
			if n.Name != node {
				return fmt.Errorf("it is the InternalIP of node %s", n.Name)
			}
			reported = true
		}
	}
	if !reported {
		return errors.New("the node connects from this address, which is not its InternalIP")
	}
	return nil
}
