package rules

import (
	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
)

// serverCatchingUp reports what the leader has yet to send to a server. A new server sends no heartbeats until then,
// so it is not asked itself.
func serverCatchingUp(v view.View, n *corev1.Node) []rule.Finding {
	if n.Annotations[api.JournalAnnotation] == "" || v.Leader == "" {
		return nil
	}
	for _, o := range v.ObservationsOn(v.Leader)[0].ByObject[api.KeyOf(n)] {
		if o.Reason.Code != catalog.ServerCatchingUp {
			continue
		}
		if v.Reason.GetCode() == catalog.NodeUnreachable { // the leader does reach it
			return rule.Restate(v.Reason, why.Waiting(catalog.ServerCatchingUp, "%s", why.TextOf(o.Reason)))
		}
		return rule.Causes(rule.But(catalog.ServerCatchingUp, "it is catching up"), proto.CloneOf(o.Reason))
	}
	return nil
}
