package join

import (
	"slices"
	"time"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/expiry"
	"github.com/troupe-sh/troupe/internal/wallclock"
)

// This file decides which credentials' expiries are announced.

const (
	day = 24 * time.Hour

	useInterval     = 6 * time.Hour // between the recorded uses of a credential
	useMemory       = 7 * day       // how long after a recorded use a credential counts as in use
	replacementTime = time.Hour     // for giving a client its new credential
)

// Expiry describes a long-lived credential that expires soon, or has recently expired.
type Expiry struct {
	ID       string
	User     string
	Groups   []string
	Lifetime time.Duration
	At       time.Time
}

// Expiries returns the expiries to announce: that of each user's last long-lived credential, and those of earlier
// ones that are still in use. Revoked credentials and those of a retired CA do not count.
func Expiries(replica *journal.State, state *pki.CAState, now time.Time) ([]Expiry, error) {
	all, err := listCredentialRecords(replica)
	if err != nil {
		return nil, err
	}
	var accepted []credentialRecord
	for _, r := range all {
		revoked, err := r.revokedAt(replica)
		if err != nil {
			return nil, err
		}
		trusted := slices.ContainsFunc(state.Trusted(), func(ca *pki.PublicCA) bool { return ca.ID() == r.CA })
		if trusted && revoked.IsZero() {
			accepted = append(accepted, r)
		}
	}
	return selectExpiring(accepted, now), nil
}

func selectExpiring(records []credentialRecord, now time.Time) (expiring []Expiry) {
	for _, r := range records {
		replaces := func(next credentialRecord) bool { return next.replaces(r, now) }
		if r.isNearExpiry(now) && !slices.ContainsFunc(records, replaces) {
			expiring = append(expiring, Expiry{ID: r.ID, User: r.User, Groups: r.Groups, Lifetime: r.lifetime(), At: r.Expires})
		}
	}
	return expiring
}

// replaces reports whether the client of old has presumably switched to r.
func (r credentialRecord) replaces(old credentialRecord, now time.Time) bool {
	if r.User != old.User || !r.Expires.After(old.Expires) {
		return false
	}
	if r.lifetime() <= expiry.ShortLived || wallclock.IsFuture(r.Issued, now) {
		return false
	}
	stillInUse := old.Used.Sub(r.Issued) > replacementTime && now.Sub(old.Used) < useMemory
	return !stillInUse
}

func (r credentialRecord) lifetime() time.Duration { return r.Expires.Sub(r.Issued) }

func (r credentialRecord) isNearExpiry(now time.Time) bool {
	return r.ID != "" && expiry.IsNear(r.Issued, r.Expires, now)
}

// shouldRecordUse reports whether a use at now is worth a write.
func (r credentialRecord) shouldRecordUse(now time.Time) bool {
	return r.isNearExpiry(now) && now.Sub(r.Used).Abs() > useInterval
}

// LastExpiries returns when the last credential of each user expires, among those that are not
// revoked and were issued for longer than minLifetime.
// A credential is a user's client certificate.
//
// Deprecated: Use [Expiries].
func LastExpiries(replica *journal.State, minLifetime time.Duration) (map[string]time.Time, error) {
	all, err := listCredentialRecords(replica)
	cutoffs, last := map[string]time.Time{}, map[string]time.Time{}
	for _, r := range all {
		if r.ID == "" { // a cutoff, which revokes all of the user's earlier credentials
			cutoffs[r.User] = r.Revoked
		}
	}
	for _, r := range all {
		unrevoked := r.Revoked.IsZero() && r.Issued.After(cutoffs[r.User])
		longLived := r.Expires.Sub(r.Issued) > minLifetime
		if unrevoked && longLived && r.Expires.After(last[r.User]) {
			last[r.User] = r.Expires
		}
	}
	return last, err
}
