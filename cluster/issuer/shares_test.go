package issuer

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libdns/libdns"

	"github.com/troupe-sh/troupe/api/certificate"
)

// countingAPI accepts every change.
type countingAPI struct{ added, deleted int }

func (a *countingAPI) AppendRecords(context.Context, string, []libdns.Record) ([]libdns.Record, error) {
	a.added++
	return nil, nil
}

func (a *countingAPI) DeleteRecords(context.Context, string, []libdns.Record) ([]libdns.Record, error) {
	a.deleted++
	return nil, nil
}

// All namespaces share the DNS provider's rate limit, so one of them gets only half of it: 500 of the 1,000 requests
// per providerWindow (5 minutes). Beyond that, an addition fails and a deletion waits.
func TestANamespaceGetsAShareOfTheProvidersRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, api := newProviderClient(certificate.DNS{Provider: certificate.Cloudflare, Token: "token"}, nil), new(countingAPI)
		c.api = api
		a, b := certificate.ForNamespace(t.Context(), "a"), certificate.ForNamespace(t.Context(), "b")
		var err error
		for i := range 5000 {
			err = c.add(a, txtRecord{value: fmt.Sprint(i)})
		}
		if api.added != 500 || !errors.As(err, new(unavailableError)) {
			t.Errorf("%d requests, then %v; want 500 and a temporary error", api.added, err)
		}
		if err := c.add(b, txtRecord{value: "b"}); err != nil {
			t.Errorf("another namespace: %v", err)
		}
		begin := time.Now()
		if err := c.remove(a, txtRecord{value: "0"}); err != nil || api.deleted != 1 || time.Since(begin) != providerWindow {
			t.Errorf("%d deletions after %s (%v), want one in the next window", api.deleted, time.Since(begin), err)
		}
	})
}

// An issuer runs at most maxChecks (32) self-checks of ACME challenges concurrently. One namespace gets half of those
// slots.
func TestSlowChecksOfOneNamespaceLeaveSlotsForOthers(t *testing.T) {
	canceled, cancel := context.WithCancel(t.Context())
	cancel() // acquire fails instead of waiting
	i := New(Options{})
	for range maxChecks {
		_ = i.checkSlots.acquire(certificate.ForNamespace(canceled, "a"))
	}
	if err := i.checkSlots.acquire(certificate.ForNamespace(canceled, "b")); err != nil || i.checkSlots.taken.Held("a") != maxChecks/2 {
		t.Errorf("a holds %d slots, want half; b got %v", i.checkSlots.taken.Held("a"), err)
	}
}
