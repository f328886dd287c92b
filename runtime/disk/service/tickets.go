package service

import (
	"context"
	"crypto/rand"
	"maps"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/messages"
)

// ticketPath is the URL path prefix of other nodes' requests. The ticket's secret follows it.
const ticketPath = "/troupe/disks/"

const ticketIdleTimeout = time.Hour

// ticket grants one node access to one disk or repository directory.
type ticket struct {
	holder   string // the name of the node that may use it
	handler  http.Handler
	lastUsed time.Time
}

type tickets struct {
	mu       sync.Mutex
	bySecret map[string]*ticket
}

// CreateTicket implements [messages.DisksServer].
func (s *Server) CreateTicket(_ context.Context, m *messages.CreateTicket) (*messages.Ticket, error) {
	issued := &messages.Ticket{Node: s.config.Node, Secret: rand.Text()}
	t := &ticket{holder: m.Holder, lastUsed: time.Now(), handler: s.copyReceiver(m.GetDisk())}
	if m.GetFolder() != "" {
		var err error
		if t.handler, err = serveDirectory(m, issued); err != nil {
			return nil, err
		}
	}
	s.tickets.mu.Lock()
	defer s.tickets.mu.Unlock()
	maps.DeleteFunc(s.tickets.bySecret, func(_ string, t *ticket) bool { return time.Since(t.lastUsed) > ticketIdleTimeout })
	s.tickets.bySecret[issued.Secret] = t
	return issued, nil
}

// find returns the handler of a ticket and postpones its expiry. It returns nil unless the ticket is valid and
// belongs to the node holder.
func (ts *tickets) find(secret, holder string) http.Handler {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	t := ts.bySecret[secret]
	isHolder := t != nil && holder != "" && t.holder == holder
	if !isHolder || time.Since(t.lastUsed) > ticketIdleTimeout {
		return nil
	}
	t.lastUsed = time.Now()
	return t.handler
}

// Before returns a handler that serves requests with a ticket, and passes all others to next. nodeOf returns the
// node that sent a request, or "" if the client is not a node.
func (s *Server) Before(next http.Handler, nodeOf func(*http.Request) string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rest, ours := strings.CutPrefix(r.URL.Path, ticketPath)
		if !ours {
			next.ServeHTTP(w, r)
			return
		}
		secret, _, _ := strings.Cut(rest, "/")
		if h := s.tickets.find(secret, nodeOf(r)); h != nil {
			h.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Connection", "close")
		http.Error(w, "unknown or expired ticket", http.StatusGone)
	})
}
