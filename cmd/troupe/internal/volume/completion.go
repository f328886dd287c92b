package volume

import (
	"context"
	"io"

	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/troupe-sh/troupe/sdk"
)

// RetainedClaims returns, for a shell completion, the PVCs of a namespace that "troupe volume undelete" can recover.
func RetainedClaims(ctx context.Context, c *sdk.Client, namespace string) (claims []string) {
	kept, _ := c.KeptData(ctx, namespace) // an error means no candidates
	for _, data := range kept {
		claims = append(claims, data.Claim.GetName())
	}
	return claims
}

// Orphans returns, for a shell completion, the PVCs of a namespace that have orphaned data, and the orphaned disks of
// all namespaces as NODE/ID.
func Orphans(ctx context.Context, c *sdk.Client, namespace string) (claims, disks []string) {
	v := &volumes{IOStreams: genericiooptions.IOStreams{ErrOut: io.Discard}, client: c}
	rows, err := v.volumeRows(ctx)
	if err != nil { // disks that are in use would look orphaned
		return nil, nil
	}
	for id, r := range rows {
		if r.disk == nil {
			continue
		}
		disks = append(disks, id)
		if r.Namespace == namespace {
			claims = append(claims, r.Claim)
		}
	}
	return claims, disks
}
