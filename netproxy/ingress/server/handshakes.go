package server

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/netproxy/ingress/outcome"
)

// This file counts the TLS handshakes in which clients reject a host's certificate, so that [Server.Findings]
// can report a certificate that clients do not trust.

const (
	minRejections   = 3
	maxRejectionAge = 10 * time.Minute
)

// rejections are the consecutive handshakes that clients aborted for a host. A value is immutable.
type rejections struct {
	count       int
	last        time.Time
	certificate *tls.Certificate // the host's first certificate at that time
}

// tlsHost returns the host for a server name if that has a certificate of its own, or nil.
func (s *snapshot) tlsHost(port uint16, local netip.Addr, name string) *host {
	for h := range s.matchingHosts(s.scopes(port, local), strings.ToLower(name)) {
		if h.named && len(h.certificates) > 0 {
			return h
		}
	}
	return nil
}

// rejectionCount ignores old rejections and those of a replaced certificate. r can be nil.
func (s *snapshot) rejectionCount(h *host, r *rejections) int {
	if r == nil || time.Since(r.last) > maxRejectionAge || len(h.certificates) == 0 || r.certificate != s.certificates[h.certificates[0]].get() {
		return 0
	}
	return r.count
}

// recordRejection is the hook [http.Server.ConnState].
func (l *listener) recordRejection(conn net.Conn, state http.ConnState) {
	secure, ok := conn.(*tls.Conn)
	if !ok || state != http.StateClosed {
		return
	}
	if err := secure.Handshake(); err == nil || !rejectsCertificate(err) { // on a closed connection, Handshake returns its earlier result
		return
	}
	routes := l.server.snapshot.Load()
	h := routes.tlsHost(l.port, localAddr(conn), secure.ConnectionState().ServerName)
	if h == nil {
		return
	}
	for {
		old := h.rejections.Load()
		updated := &rejections{
			count:       routes.rejectionCount(h, old) + 1,
			last:        time.Now(),
			certificate: routes.certificates[h.certificates[0]].get(),
		}
		if h.rejections.CompareAndSwap(old, updated) {
			return
		}
	}
}

// rejectsCertificate recognizes alerts by their text, because crypto/tls does not export their type.
// With TLS 1.3, OpenSSL can send its alert unencrypted, which then fails to decrypt.
func rejectsCertificate(err error) bool {
	var op *net.OpError
	if !errors.As(err, &op) {
		return false
	}
	certificateAlert := op.Op == "remote error" && strings.Contains(op.Err.Error(), "certificate")
	unencryptedAlert := op.Op == "local error" && strings.Contains(op.Err.Error(), "bad record MAC")
	return certificateAlert || unencryptedAlert
}

// clearRejections runs for the first request of a TLS connection.
func (l *listener) clearRejections(local netip.Addr, name string) {
	if h := l.server.snapshot.Load().tlsHost(l.port, local, name); h != nil && h.rejections.Load() != nil {
		h.rejections.Store(nil)
	}
}

// diagnoseHandshakes reports only [outcome.Info], because any client can abort a handshake.
func (s *snapshot) diagnoseHandshakes(h *host) []outcome.Finding {
	n := s.rejectionCount(h, h.rejections.Load())
	if n < minRejections {
		return nil
	}
	return h.findingPerObject(outcome.Finding{Kind: outcome.CertificateRejected, Failed: n, Total: n})
}
