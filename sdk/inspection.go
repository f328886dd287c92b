package sdk

import (
	"context"

	"github.com/troupe-sh/troupe/messages"
)

// CheckConnection follows a connection from a pod to a Service, as "troupe why --from --to"
// does. It returns the steps up to and including the first that fails.
func (c *Client) CheckConnection(ctx context.Context, m *messages.CheckConnection) ([]*messages.Reason, error) {
	check, err := messages.NewWhyClient(c.conn).CheckConnection(ctx, m)
	return check.GetSteps(), c.translateError(ctx, err)
}

// FindSpans is [Client.Spans] over all reachable nodes. It needs no administrator
// permissions, and omits the steps that concern only objects that the user cannot read.
func (c *Client) FindSpans(ctx context.Context, q *messages.ListSpans) ([]*messages.Span, error) {
	l, err := messages.NewInspectionClient(c.conn).FindSpans(ctx, q)
	return l.GetSpans(), c.translateError(ctx, err)
}

// Volumes describes the Troupe-managed volumes of the PersistentVolumeClaims in a
// namespace. An empty namespace selects all. It requires permission to list those claims.
func (c *Client) Volumes(ctx context.Context, namespace string) ([]*messages.VolumeSummary, error) {
	l, err := messages.NewInspectionClient(c.conn).ListVolumes(ctx, &messages.ListVolumes{Namespace: namespace})
	return l.GetVolumes(), c.translateError(ctx, err)
}
