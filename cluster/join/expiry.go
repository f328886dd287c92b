package join

import (
	"time"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// LastExpiries returns when the last credential of each user expires, among those that are not
// revoked and were issued for longer than minLifetime.
// A credential is a user's client certificate.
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
