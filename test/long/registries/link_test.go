//go:build integration && long

package registries_test

import (
	"fmt"
	"io"
	"math"
	"net"
	"sync"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	// defaultRate, in bytes per second, is slow enough for concurrent downloads to overlap.
	defaultRate = 8 * mib
	chunkSize   = 32 * kib
)

// traffic is what has passed through a link.
type traffic struct {
	bytes       int64 // from the registry, including TLS and HTTP
	connections int   // the most that were open at the same time
}

func (t traffic) String() string {
	return fmt.Sprintf("%.2f MiB on %d connections", float64(t.bytes)/mib, t.connections)
}

// link is a TCP relay in front of a registry. It measures, limits and interrupts the traffic.
type link struct {
	t       *testing.T
	limiter *rate.Limiter

	mu      sync.Mutex
	total   traffic
	clients map[*net.TCPConn]bool
	pauseAt int64 // the value of total.bytes at which the link stops sending
}

func startLink(t *testing.T, h *lab.Host, address, target string) *link {
	l := &link{t: t, limiter: rate.NewLimiter(defaultRate, chunkSize), clients: map[*net.TCPConn]bool{}, pauseAt: math.MaxInt64}
	var listener net.Listener
	must.Succeed(t, h.In(func() (err error) {
		listener, err = net.Listen("tcp", address)
		return err
	}))
	t.Cleanup(func() {
		listener.Close()
		l.reset()
		l.resume()
	})
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go l.relay(h, client.(*net.TCPConn), target)
		}
	}()
	return l
}

func (l *link) relay(h *lab.Host, client *net.TCPConn, target string) {
	defer client.Close()
	server, err := h.Dial(l.t.Context(), "tcp", target)
	if err != nil {
		return
	}
	defer server.Close()
	l.mu.Lock()
	l.clients[client] = true
	l.total.connections = max(l.total.connections, len(l.clients))
	l.mu.Unlock()

	go l.forwardResponses(client, server)
	_, _ = io.Copy(server, client) // until either side closes

	l.mu.Lock()
	delete(l.clients, client)
	l.mu.Unlock()
}

func (l *link) forwardResponses(client, server net.Conn) {
	defer client.Close()
	chunk := make([]byte, chunkSize)
	for {
		n, err := server.Read(chunk)
		if err != nil || l.limiter.WaitN(l.t.Context(), n) != nil {
			return
		}
		for l.paused() {
			time.Sleep(10 * time.Millisecond)
		}
		if _, err := client.Write(chunk[:n]); err != nil {
			return
		}
		l.mu.Lock()
		l.total.bytes += int64(n)
		l.mu.Unlock()
	}
}

func (l *link) traffic() traffic {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.total
}

// pauseAfter stops the link after that many further bytes.
func (l *link) pauseAfter(bytes int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pauseAt = l.total.bytes + bytes
}

func (l *link) paused() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.total.bytes >= l.pauseAt
}

func (l *link) awaitPause() {
	l.t.Helper()
	must.Eventually(l.t, e2e.Timeout, "the download reaches the pause", l.paused)
}

func (l *link) resume() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pauseAt = math.MaxInt64
}

// reset sends a TCP reset to every client.
func (l *link) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for client := range l.clients {
		_ = client.SetLinger(0) // fails only if the connection is already closed
		client.Close()
	}
}
