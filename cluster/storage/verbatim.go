package storage

import (
	"context"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// Verbatim receives the stored records of a list, whose Items then stay empty. The API server can then send the
// stored bytes without decoding and encoding each object.
type Verbatim struct{ Records []*journal.Record }

type verbatimKey struct{ kind *api.Kind }

// WithVerbatim makes a list of that kind put its records in the returned Verbatim. That is nil if clients must
// not get the stored bytes: Secrets are encrypted, and some kinds are modified on read.
func WithVerbatim(ctx context.Context, kind *api.Kind) (context.Context, *Verbatim) {
	if resource := kind.GroupResource().String(); resource == "secrets" || modifiedOnRead(resource) {
		return ctx, nil
	}
	v := &Verbatim{}
	return context.WithValue(ctx, verbatimKey{kind}, v), v
}

// modifiedOnRead reports whether clients can get other content than is stored. Kubernetes' storage code applies
// defaults to Services and PVCs on every read, and a node's Lease gets its renewTime from withRenewal.
func modifiedOnRead(resource string) bool {
	return resource == "services" || resource == api.Claims || resource == leases
}
