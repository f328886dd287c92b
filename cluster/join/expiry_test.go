package join

import (
	"crypto/x509"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
)

func TestWhichExpiriesAreAnnounced(t *testing.T) {
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	record := func(id string, lifetime, age time.Duration) credentialRecord {
		return credentialRecord{ID: id, User: "ann", Issued: now.Add(-age), Expires: now.Add(lifetime - age)}
	}
	const year = 365 * day
	old := record("a", year, 360*day)
	usedAgo := func(d time.Duration) credentialRecord {
		r := old
		r.Used = now.Add(-d)
		return r
	}
	for _, c := range []struct {
		name    string
		records []credentialRecord
		want    bool
	}{
		{"31 days left", []credentialRecord{record("a", year, 334*day)}, false},
		{"29 days left", []credentialRecord{record("a", year, 336*day)}, true},
		{"expired 29 days ago", []credentialRecord{record("a", year, year+29*day)}, true},
		{"expired 31 days ago", []credentialRecord{record("a", year, year+31*day)}, false},
		{"a new one for a month", []credentialRecord{record("a", 30*day, day)}, false},
		{"an old one for a month", []credentialRecord{record("a", 30*day, 21*day)}, true},
		{"short-lived", []credentialRecord{record("a", 7*day, 6*day)}, false},
		{"replaced", []credentialRecord{old, record("b", year, day)}, false},
		{"followed by a short-lived one", []credentialRecord{old, record("b", 7*day, 0)}, true},
		{"followed by one that is not valid yet", []credentialRecord{old, record("b", year, -year)}, true},
		{"used while it was being replaced", []credentialRecord{usedAgo(day - time.Minute), record("b", year, day)}, false},
		{"used beside a newer one", []credentialRecord{usedAgo(day), record("b", year, 99*day)}, true},
		{"no longer used", []credentialRecord{usedAgo(8 * day), record("b", year, 99*day)}, false},
	} {
		got := slices.ContainsFunc(selectExpiring(c.records, now), func(e Expiry) bool { return e.ID == "a" })
		if got != c.want {
			t.Errorf("%s: announced is %t, want %t", c.name, got, c.want)
		}
	}
}

func TestACredentialInUseIsAnnouncedUntilItIsRevoked(t *testing.T) {
	w := newWorld(t)
	create := func(user string) *x509.Certificate {
		request := must.Get(pki.Request(must.Get(pki.NewKey())(t)))(t)
		m := must.Get(w.srv.CreateCredential(t.Context(), &messages.CreateCredential{User: user, Ttl: durationpb.New(pki.UserLifeMax), CertificateRequest: request}))(t)
		return must.Get(x509.ParseCertificate(m.Certificate))(t)
	}
	announced := func() int {
		return len(must.Get(Expiries(w.srv.config.Hub.Snapshot(), w.store.State(), w.clock.now()))(t))
	}
	old := create("ann")
	w.clock.set(100 * day)
	create("ann")
	w.clock.set(364 * day)
	if announced() != 0 {
		t.Fatal("a replaced, unused credential is announced")
	}
	w.expectRevoked(t, false, old)
	must.Eventually(t, time.Minute, "the use is recorded", func() bool { return announced() == 1 })

	w.clock.set(366 * day)
	create("bob") // deletes obsolete records
	if announced() != 1 {
		t.Fatal("the warning ended with the expiry")
	}
	if revoked := must.Get(w.srv.RevokeCredentials(t.Context(), byID(credentialID(old))))(t); len(revoked.Credentials) != 1 {
		t.Errorf("revoked %v, want the expired credential", revoked)
	}
	if announced() != 0 {
		t.Error("a revoked credential is announced")
	}
}
