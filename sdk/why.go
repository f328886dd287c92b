package sdk

import (
	"context"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/troupe-sh/troupe/messages"
)

// Why explains what an object is waiting for, as "troupe why" does. It queries the
// actor that manages the object, then the actors of the objects that it depends on. The
// resource is a built-in kind, such as "Deployment" or "deployments", or any plural name
// with its API group, such as "certificates.cert-manager.io".
func (c *Client) Why(ctx context.Context, resource, namespace, name string) (*messages.Reason, error) {
	r, err := messages.NewWhyClient(c.conn).GetReason(ctx, &messages.GetReason{Resource: qualifiedResource(resource), Namespace: namespace, Name: name})
	return r, c.translateError(ctx, err)
}

// Evidence is like [Client.Why], but adds a Markdown report on the object's app, as "troupe why --evidence"
// does. Its logs and configuration can contain secrets. An older agent returns [errors.ErrUnsupported].
func (c *Client) Evidence(ctx context.Context, resource, namespace, name string) (*messages.Evidence, error) {
	e, err := messages.NewWhyClient(c.conn).GetEvidence(ctx, &messages.GetEvidence{Resource: qualifiedResource(resource), Namespace: namespace, Name: name})
	return e, c.translateError(ctx, err)
}

// WhyCluster explains the cluster as a whole, as "troupe why --cluster" does. It needs an administrator.
func (c *Client) WhyCluster(ctx context.Context) (*messages.Reason, error) {
	return c.Why(ctx, "", "", "cluster")
}

// Waiting lists the objects in a namespace that are waiting or stuck, most severe
// first. An empty namespace selects the whole cluster.
func (c *Client) Waiting(ctx context.Context, namespace string) (*messages.ReasonList, error) {
	l, err := messages.NewWhyClient(c.conn).ListReasons(ctx, &messages.ListReasons{Namespace: namespace})
	return l, c.translateError(ctx, err)
}

// qualifiedResource returns the name that the agent expects for a built-in kind, and any other name unchanged.
func qualifiedResource(name string) string {
	qualified := name
	for kind := range scheme.AllKnownTypes() {
		plural, singular := meta.UnsafeGuessKindToResource(kind) // exact for the built-in kinds
		if !strings.EqualFold(name, plural.Resource) && !strings.EqualFold(name, singular.Resource) {
			continue
		}
		if qualified = plural.GroupResource().String(); kind.Group == "" {
			break // as in kubectl, "events" are those of the core group
		}
	}
	return qualified
}
