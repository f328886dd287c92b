package join

import (
	"errors"
	"log/slog"
	"net/netip"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/internal/wallclock/clocktest"
	"github.com/troupe-sh/troupe/messages"
)

// w is a cluster of one server (join_test.go). w.clock.set sets the offset of all nodes' clocks from the real time.

// Found creates a cluster's CA and its first server's certificate, which lasts 24 hours. Every step therefore
// invalidates that certificate, and the Renewer must replace it within two seconds.
func TestAClockStepRenewsAServersCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var clock clocktest.Clock
		address := netip.MustParseAddr("10.0.0.1")
		store := must.Get(pki.Open(t.TempDir(), clock.Now))(t)
		ranges := pki.Cluster{Name: "main", Pods: netip.MustParsePrefix("10.244.0.0/16"), Services: netip.MustParsePrefix("10.96.0.0/16"), Domain: "cluster.local"}
		must.Get(store.Found(must.Get(seal.Load(filepath.Join(t.TempDir(), "seal.key")))(t), ranges, "s1", address))(t)
		go Renewer{Store: store, Address: address, Log: slog.New(slog.DiscardHandler), Now: clock.Now}.Run(t.Context())
		for _, days := range []time.Duration{400, -400, -40, 40} {
			synctest.Wait()
			clock.Step(days * 24 * time.Hour)
			time.Sleep(2 * time.Second)
			if c, now := store.Certificate(), clock.Now(); now.Before(c.NotBefore) || now.After(c.NotAfter) {
				t.Errorf("at %s, the certificate is valid from %s to %s", now, c.NotBefore, c.NotAfter)
			}
		}
	})
}

// While the clock is ahead, the revoked credential looks expired. Its record must survive, because the certificate is
// valid again once the clock is corrected. A credential is a user's client certificate. It lasts pki.UserLife (24
// hours), and pki.Leeway (5 minutes) is the tolerated clock skew.
func TestAClockJumpUndoesNoRevocation(t *testing.T) {
	w := newWorld(t)
	c := w.credential(t, "ann")
	must.Get(w.srv.RevokeCredentials(t.Context(), &messages.RevokeCredentials{Select: &messages.RevokeCredentials_Id{Id: credentialID(c)}}))(t)
	w.clock.set(pki.UserLife + 2*pki.Leeway)
	w.credential(t, "bob") // deletes expired records
	w.clock.set(0)
	w.expectRevoked(t, true, c)
}

// The clocks go back by half a year. Neither that step nor its correction may lock the worker out.
// IssueOwn renews the server's own certificate first.
func TestAWorkerRenewsWhileTheClocksAreBehindAndAfterwards(t *testing.T) {
	w := newWorld(t)
	r := Renewer{Store: w.joinWorker(t, "n1").Store, Servers: func() []string { return []string{w.address} }}
	for _, offset := range []time.Duration{-180 * day, 0} {
		w.clock.set(offset)
		if err := errors.Join(w.store.IssueOwn(w.store.Authority().CA, address), r.Renew(t.Context())); err != nil {
			t.Fatalf("with the clocks off by %s: %v", offset, err)
		}
	}
}
