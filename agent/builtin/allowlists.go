package builtin

import (
	"cmp"
	"context"

	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/warning"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// warnAboutAllowLists returns an admission hook that sends [allowListWarning] to the client.
func warnAboutAllowLists(hub *journal.Hub) func(context.Context, kadmission.Attributes) {
	return func(ctx context.Context, req kadmission.Attributes) {
		if m := middlewareOf(req); m != nil {
			standard := ingressnet.IsStandard(reconcile.Lookup(hub)(ingressnet.StandardHolder))
			warning.AddWarning(ctx, "", allowListWarning(m, standard)) // an empty one is dropped
		}
	}
}

// allowListWarning returns the warning for a Middleware in a cluster with trusted proxies, or "". A list of private
// ranges usually includes the proxy or tunnel, and would then admit the whole internet.
func allowListWarning(m *ingressapi.Middleware, standard bool) string {
	list := cmp.Or(m.Spec.IPAllowList, m.Spec.IPWhiteList)
	if list == nil {
		return ""
	}
	if hasStrategy := list.IPStrategy.Depth > 0 || len(list.IPStrategy.ExcludedIPs) > 0; hasStrategy {
		return ""
	}
	const risk = "an allowlist without ipStrategy admits all clients of a trusted proxy or tunnel whose own address is in sourceRange: remove that address from sourceRange or, if all clients come through the proxy, set ipStrategy.depth to 1"
	if standard {
		return risk
	}
	return "in new clusters, and in this one once you set " + ingressnet.StandardAnnotation + ", " + risk
}
