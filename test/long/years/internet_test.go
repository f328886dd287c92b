//go:build integration && long

package years

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/acmetest"
)

const registryName = "registry." + acmetest.Zone

// internet is a host beside the cluster, whose clock is always right. It runs the clients and the outside services.
type internet struct {
	*lab.Host
	clock    lab.ShiftedClock
	dns      *acmetest.DNS
	pebble   *acmetest.Pebble
	registry *suite.Registry
	certsDir string // tells nodes where the registry is
	bucket   string
	webhook  string
	inbox    inbox
}

func startInternet(t *testing.T, h *lab.Host) *internet {
	i := &internet{Host: h, certsDir: t.TempDir(), inbox: inbox{t: t, problems: map[string]notify.Message{}}}
	i.setClockOffset(0)
	i.dns = acmetest.StartDNS(t, acmetest.On(h))
	pebble := filepath.Join(lab.ShiftablePrograms(t, binDir, "pebble"), "pebble")
	i.pebble = acmetest.StartPebble(t, acmetest.On(h), acmetest.PebbleOptions{DNS: i.dns, HTTPPort: 80, Program: pebble})
	i.registry = h.ShareRegistry(i.certsDir, registryName)
	i.webhook = i.serve(t, &i.inbox)

	buckets := s3mem.New(s3mem.WithTimeSource(&i.clock))
	must.Succeed(t, buckets.CreateBucket("backups"))
	i.bucket = "s3:" + i.serve(t, gofakes3.New(buckets, gofakes3.WithTimeSource(&i.clock)).Server()) + "/backups"
	return i
}

// serve runs an HTTP server until the test ends, and returns its URL.
func (i *internet) serve(t *testing.T, handler http.Handler) string {
	var listener net.Listener
	must.Succeed(t, i.In(func() (err error) {
		listener, err = net.Listen("tcp", i.Addr.String()+":0")
		return err
	}))
	server := &http.Server{Handler: handler}
	t.Cleanup(func() { server.Close() })
	go func() { _ = server.Serve(listener) }()
	return "http://" + listener.Addr().String()
}

func (i *internet) setClockOffset(offset time.Duration) {
	i.clock.SetOffset(offset)
	i.SetClockOffset(offset)
}

// httpsClient returns a client that trusts the CAs in a PEM bundle, and connects to one address for all URLs.
func (i *internet) httpsClient(bundle string, to netip.AddrPort) *http.Client {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(bundle))
	return &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
		TLSClientConfig:   &tls.Config{RootCAs: roots, Time: i.clock.Now},
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return i.Dial(ctx, network, to.String())
		},
	}}
}

// inbox is the webhook for the cluster's notifications.
type inbox struct {
	t        *testing.T
	mu       sync.Mutex
	problems map[string]notify.Message // the unresolved ones, by incident
}

func (b *inbox) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var m notify.Message
	if err := json.NewDecoder(r.Body).Decode(&m); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	b.t.Logf("notification: %s %s: %s", m.Type, m.Code, m.Text)
	b.mu.Lock()
	defer b.mu.Unlock()
	switch m.Type {
	case notify.TypeProblem:
		b.problems[m.Incident] = m
	case notify.TypeResolved:
		delete(b.problems, m.Incident)
	}
}

func (b *inbox) checkAllResolved() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	var unresolved []error
	for _, m := range b.problems {
		unresolved = append(unresolved, errors.New(m.Text))
	}
	return errors.Join(unresolved...)
}

// findProblem returns the text of a problem that has a code and mentions a detail.
func (b *inbox) findProblem(code, detail string) (string, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range b.problems {
		if m.Code == code && strings.Contains(m.Text, detail) {
			return m.Text, nil
		}
	}
	return "", fmt.Errorf("no notification with that code mentions %s", detail)
}
