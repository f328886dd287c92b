// Package healthcheck serves the healthCheckNodePort of Services with
// externalTrafficPolicy: Local. External load balancers use it to find the nodes that
// have endpoints. The responses match those of kube-proxy.
package healthcheck

import (
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/troupe-sh/troupe/internal/backoff"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

const (
	clientTimeout = 10 * time.Second
	retryMin      = 100 * time.Millisecond
	retryMax      = 10 * time.Second // the backoff limit while the port is in use
)

// Ports implements netproxy.HealthChecks.
type Ports struct {
	log  *slog.Logger
	mu   sync.Mutex
	open map[string]*port // by service
}

type port struct {
	service        string
	number         uint16
	localEndpoints atomic.Int64
	server         *http.Server
}

// New returns Ports with no listeners.
func New(log *slog.Logger) *Ports { return &Ports{log: log, open: map[string]*port{}} }

// Set implements netproxy.HealthChecks.
func (all *Ports) Set(service string, c ruleset.HealthCheck) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if p := all.open[service]; p != nil {
		if p.number == c.Port {
			p.localEndpoints.Store(int64(c.Local))
			return
		}
		p.server.Close()
		delete(all.open, service)
	}
	if c.Port == 0 { // the Service needs no health check
		return
	}
	p := &port{service: service, number: c.Port}
	p.localEndpoints.Store(int64(c.Local))
	p.server = &http.Server{Addr: ":" + strconv.Itoa(int(c.Port)), Handler: p, ReadTimeout: clientTimeout, WriteTimeout: clientTimeout}
	all.open[service] = p
	go p.serve(all.log)
}

func (p *port) serve(log *slog.Logger) {
	for pause := retryMin; ; pause = backoff.Next(pause, retryMin, retryMax) {
		err := p.server.ListenAndServe()
		if errors.Is(err, http.ErrServerClosed) {
			return
		}
		if pause == retryMin { // log only the first failure
			log.Warn("cannot serve the health check node port of a Service until the port is free", "service", p.service, "error", err)
		}
		time.Sleep(pause)
	}
}

// ServeHTTP implements [http.Handler].
func (p *port) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	local := p.localEndpoints.Load()
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Load-Balancing-Endpoint-Weight", strconv.FormatInt(local, 10))
	if local == 0 {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	namespace, name, _ := strings.Cut(p.service, "/")
	_ = json.NewEncoder(w).Encode(map[string]any{ // fails only if the client has disconnected
		"service": map[string]string{"namespace": namespace, "name": name}, "localEndpoints": local, "serviceProxyHealthy": true,
	})
}
