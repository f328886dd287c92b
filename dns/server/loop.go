package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"time"
)

const loopWarningInterval = time.Minute

var errLoop = errors.New("forwarding loop: the resolver forwards to the cluster DNS")

// loopDetector finds out whether an upstream resolver forwards a name back to this server.
//
// Such a query cannot circulate, because it is merged with the identical query in flight, but it would wait until the
// timeout. The detector therefore sends the resolver a probe: a random subdomain of the name. If the
// probe arrives here, the returned query fails immediately. Other names are not affected, because a
// resolver often forwards only some zones to the cluster.
type loopDetector struct {
	mu          sync.Mutex
	probes      map[string]probe // by random name
	lastWarning time.Time
}

type probe struct {
	resolver string
	name     string // of the original query
	onLoop   func()
}

// sendProbe calls onLoop if u forwards the subdomains of q's name to this server.
func (d *loopDetector) sendProbe(u *upstream, q question, onLoop func()) {
	name := fmt.Sprintf("%016x.%s", rand.Uint64(), strings.TrimPrefix(q.name, "."))
	d.mu.Lock()
	d.probes[name] = probe{u.addr, q.name, onLoop}
	d.mu.Unlock()

	ctx, cancel := context.WithTimeout(context.Background(), forwardTimeout)
	defer cancel()
	_, _ = u.query(ctx, question{name: name, qtype: q.qtype}) // only its arrival in receiveProbe matters

	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.probes, name)
}

// receiveProbe reports whether name is a probe that has come back, and if so signals the loop.
func (d *loopDetector) receiveProbe(name string, log *slog.Logger) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	p, ok := d.probes[name]
	if !ok {
		return false
	}
	if time.Since(d.lastWarning) > loopWarningInterval {
		d.lastWarning = time.Now()
		log.Warn("DNS forwarding loop: an upstream resolver sends a name back to the cluster DNS; configure it to forward only the cluster's names",
			"resolver", p.resolver, "name", p.name)
	}
	p.onLoop()
	return true
}
