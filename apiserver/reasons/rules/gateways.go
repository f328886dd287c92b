package rules

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// The leader translates each Gateway of the built-in ingress into a ConfigMap ([gatewayapi.ConfigKey]), so a Gateway
// without one is taken to be another controller's.

// gatewayAnswer asks the one actor that manages all objects of Gateway API.
func gatewayAnswer(v view.View, o *api.Custom) []rule.Finding {
	if !gatewayapi.HasStatus(o.Resource) {
		return nil
	}
	answer, _ := v.Ask(v.Leader, "control/controllers/gateways", api.KeyOf(o)) // after an error, the first answer stands
	return rule.Replace(v.Reason, answer)
}

// listenerCertificates returns the certificates that a Gateway's listeners serve for hostnames, or for the listeners'
// own hostnames if hostnames is empty. It reads only the Secrets that the Gateway is permitted to use.
func listenerCertificates(v view.View, p graph.Parent, hostnames []string) (all []servedCertificate) {
	permitted := view.Parsed(v.Public(), gatewayapi.ConfigKey(p.Key), func(record *journal.Record) []gatewayapi.SecretName {
		summary, _ := gatewayapi.SummaryOf(reconcile.Object(record))
		return summary.Secrets
	})
	if len(hostnames) == 0 {
		hostnames = []string{""} // matches any listener
	}
	listeners := graph.Listeners(v, p.Key)
	for _, l := range listeners {
		otherSection := p.SectionName != "" && p.SectionName != l.Name
		otherPort := p.Port != 0 && p.Port != l.Port
		if l.Protocol != "HTTPS" || otherSection || otherPort {
			continue
		}
		var secrets []api.Key
		for _, ref := range l.TLS.CertificateRefs {
			if key, ok := ref.Secret(p.Key.Namespace); ok && slices.Contains(permitted, gatewayapi.SecretName(key.Namespace+"/"+key.Name)) {
				secrets = append(secrets, key)
			}
		}
		for _, name := range hostnames {
			host, ok := gatewayapi.Intersect(l.Hostname, name)
			moreSpecific := func(other gatewayapi.Listener) bool {
				return other.Port == l.Port && gatewayapi.Covers(other.Hostname, host) && !gatewayapi.Covers(other.Hostname, l.Hostname)
			}
			if ok && !slices.ContainsFunc(listeners, moreSpecific) {
				all = append(all, selectCertificate(v, host, secrets)...)
			}
		}
	}
	return all
}

// unclaimedGateways returns a cause for each Gateway of another class that its controller has not accepted within
// a minute. It checks o itself or, if o is a route, its parents.
func unclaimedGateways(v view.View, o *api.Custom) []rule.Finding {
	if !gatewayapi.HasStatus(o.Resource) || v.Reason.State != rule.Done {
		return nil
	}
	var causes []*messages.Reason
	for _, p := range append(graph.Parents(v, o), graph.Parent{Key: api.KeyOf(o)}) {
		g := view.Get[*api.Custom](v, p.Key)
		if g == nil || p.Key.Resource != gatewayapi.Gateways {
			continue
		}
		builtIn := v.Public().Exists(gatewayapi.ConfigKey(p.Key))
		if builtIn || v.Now.Sub(g.GetCreationTimestamp().Time) < time.Minute {
			continue
		}
		conditions, _, _ := unstructured.NestedSlice(g.Object, "status", "conditions")
		accepted := slices.ContainsFunc(conditions, func(c any) bool {
			fields, _ := c.(map[string]any)
			return fields["type"] == "Accepted" && fields["status"] == "True"
		})
		if !accepted {
			cause := why.Warn(why.Stuck(catalog.NotServed, "has not been accepted by the controller of its class: check that it runs, or use a GatewayClass with controllerName: %s", gatewayapi.Controller))
			cause.Name = "the gateway" // the output has already named o
			if p.Key != api.KeyOf(o) {
				cause = about(p.Key, cause)
			}
			causes = append(causes, cause)
		}
	}
	unsettled := !graph.HasWorkload(o) && gatewayapi.Unsettled(o) // it has no conditions yet, or one that reports a problem
	return append(rule.Causes(rule.But(catalog.NotServed, "nothing serves it"), causes...), rule.ExamineIf(unsettled)...)
}
