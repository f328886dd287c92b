package issuer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/libdns/cloudflare"
	"github.com/libdns/libdns"

	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/internal/usage"
)

// This file writes the TXT records of DNS-01 challenges through a DNS provider's HTTP API, with libdns.

const (
	providerTTL     = time.Minute // Cloudflare's minimum
	providerTimeout = 30 * time.Second
	// rewriteInterval is how long a record counts as present. Every self-check adds its records,
	// which would otherwise exhaust the API's rate limit.
	rewriteInterval = 10 * time.Minute

	providerWindow = 5 * time.Minute // how long a request counts against providerLimit
	// The requests that one change takes. A deletion first searches for the record.
	addRequests, removeRequests = 1, 2
)

// providerLimit stays below the 1,200 requests in a providerWindow after which Cloudflare blocks all calls of the user.
var providerLimit = usage.Limit[int]{Pool: 1000}

type recordAPI interface {
	libdns.RecordAppender
	libdns.RecordDeleter
}

// providers has an entry for each of [certificate.DNSProviders].
var providers = map[string]struct {
	open        func(*providerClient) recordAPI
	duplicate   *regexp.Regexp // matches the error for a record that exists
	permissions string         // that the token needs
}{
	certificate.Cloudflare: {
		open:        func(c *providerClient) recordAPI { return &cloudflare.Provider{APIToken: c.token, HTTPClient: c} },
		duplicate:   regexp.MustCompile(`Code:8105[78]\b`),
		permissions: "Zone:Read and DNS:Edit",
	},
}

// providerClient is the [zoneWriter] for a DNS provider's API.
type providerClient struct {
	name, token string
	api         recordAPI
	client      *http.Client
	requests    usage.Ledger[string, int] // in the last providerWindow, by namespace

	mu           sync.Mutex
	writtenAt    map[txtRecord]time.Time
	limitedUntil time.Time // the end of the API's rate limit; no request is sent before
}

func newProviderClient(d certificate.DNS, transport http.RoundTripper) *providerClient {
	c := &providerClient{name: d.Provider, token: d.Token, writtenAt: map[txtRecord]time.Time{}, client: &http.Client{
		Transport: transport, Timeout: providerTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	c.api = providers[c.name].open(c)
	return c
}

func (c *providerClient) add(ctx context.Context, r txtRecord) error {
	c.mu.Lock()
	at, known := c.writtenAt[r]
	c.mu.Unlock()
	if known && time.Since(at) < rewriteInterval {
		return nil
	}
	namespace := certificate.NamespaceOf(ctx)
	if !c.requests.TryAcquire(namespace, addRequests, providerLimit) {
		return unavailableError{fmt.Errorf("the namespace has used its share of the API requests to %s: the order resumes within minutes", c.name)}
	}
	defer c.releaseLater(namespace, addRequests)
	if err := c.change(ctx, r, c.api.AppendRecords); err != nil && !providers[c.name].duplicate.MatchString(err.Error()) {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writtenAt[r] = time.Now()
	return nil
}

func (c *providerClient) releaseLater(namespace string, requests int) {
	time.AfterFunc(providerWindow, func() { c.requests.Release(namespace, requests) })
}

// remove waits for the namespace's share of requests, because a failed deletion is soon given up.
func (c *providerClient) remove(ctx context.Context, r txtRecord) error {
	namespace := certificate.NamespaceOf(ctx)
	if err := c.requests.Acquire(ctx, namespace, removeRequests, providerLimit); err != nil {
		return err
	}
	defer c.releaseLater(namespace, removeRequests)
	err := c.change(ctx, r, c.api.DeleteRecords)
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.writtenAt, r)
	return err
}

// requestErrorKey is the context key of a *error in which Do records the outcome of the last request. It
// is needed because the Cloudflare module reports a deletion as successful when its search for the record
// has failed.
type requestErrorKey struct{}

// unavailableError marks a temporary failure of the provider's API, as opposed to a misconfiguration.
type unavailableError struct{ error }

// change applies an operation to r. Its error never contains the token.
func (c *providerClient) change(ctx context.Context, r txtRecord, operation func(context.Context, string, []libdns.Record) ([]libdns.Record, error)) error {
	var lastErr error
	_, err := operation(context.WithValue(ctx, requestErrorKey{}, &lastErr), r.zone, []libdns.Record{
		libdns.TXT{Name: libdns.RelativeName(r.name, r.zone), TTL: providerTTL, Text: r.value},
	})
	err = cmp.Or(err, lastErr)
	if err == nil {
		return nil
	}
	cause := strings.ReplaceAll(err.Error(), c.token, "[token]")
	if _, ok := errors.AsType[unavailableError](err); ok {
		return unavailableError{fmt.Errorf("the API of %s is unavailable for the update of %s (%s)", c.name, r.name, cause)}
	}
	return fmt.Errorf("%s refused the update of %s (%s): check that %s is a zone there, and that the API token has the permissions %s for it",
		c.name, r.name, cause, r.zone, providers[c.name].permissions)
}

// Do sends a request of the libdns module.
func (c *providerClient) Do(request *http.Request) (*http.Response, error) {
	lastErr := request.Context().Value(requestErrorKey{}).(*error)
	response, err := c.send(request)
	if err != nil {
		*lastErr = unavailableError{err}
		return nil, *lastErr
	}
	*lastErr = nil
	if response.StatusCode >= 400 {
		*lastErr = unexpectedStatus(response.StatusCode)
	}
	return response, nil
}

var errProviderRateLimit = errors.New("its rate limit is reached")

// send returns an error for anything but the API's own acceptance or refusal of the request.
func (c *providerClient) send(request *http.Request) (*http.Response, error) {
	c.mu.Lock()
	limited := time.Now().Before(c.limitedUntil)
	c.mu.Unlock()
	if limited {
		return nil, errProviderRateLimit
	}
	response, err := c.client.Do(request)
	switch {
	case err != nil:
		return nil, withoutAddresses(err)
	case response.StatusCode == http.StatusTooManyRequests:
		response.Body.Close()
		c.mu.Lock()
		defer c.mu.Unlock()
		retryAfter := cmp.Or(parseRetryAfter(response.Header, time.Now()), time.Minute)
		c.limitedUntil = time.Now().Add(min(retryAfter, time.Hour))
		return nil, errProviderRateLimit
	case response.StatusCode >= 500 || !isJSON(response):
		response.Body.Close()
		return nil, unexpectedStatus(response.StatusCode)
	}
	response.Body = http.MaxBytesReader(nil, response.Body, maxResponse)
	return response, nil
}
