package nodehost

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/hostrefs"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/internal/repeats"
	"github.com/troupe-sh/troupe/messages"
)

// observeLookups reports, for each pod, the name that it most often fails to resolve.
func (n *Node) observeLookups(context.Context) (found []*messages.Observation, _ error) {
	failed, domain := n.dns.FailedLookups(), n.Settings.ClusterDomain
	if len(failed) == 0 {
		return nil, nil
	}
	for _, p := range reconcile.NonTerminalPods(n.Agent.Replica().Snapshot(), api.OnNode(n.Agent.Node)) {
		address, err := netip.ParseAddr(p.Status.PodIP)
		if err != nil || p.Spec.HostNetwork || p.Status.StartTime == nil {
			continue
		}
		for _, failure := range failed[address] { // the most frequent first
			// An earlier failure is that of another pod with this address. The start time is rounded down.
			isOwn := failure.Last.After(p.Status.StartTime.Add(time.Second))
			if !isOwn || failure.Count <= 1 {
				continue
			}
			name := failure.Key
			searchNames := []string{name + "." + p.Namespace + ".svc." + domain, name + ".svc." + domain, name + "." + domain, name}
			if resolvesNow := slices.ContainsFunc(searchNames, n.dns.InZone); !resolvesNow {
				found = append(found, why.Observation(api.KeyOf(p), p.UID, lookupReason(p, failure, domain)))
				break
			}
		}
	}
	return found, nil
}

// lookupReason is a warning only for a Service that the pod's spec names. Crawlers and mail servers
// look up missing names as part of their work, and the names of a StatefulSet's pods come and go.
func lookupReason(p *corev1.Pod, f repeats.Failure[string], domain string) *messages.Reason {
	const advice = "check the spelling, and write SERVICE.NAMESPACE for a Service of another namespace"
	// A name that the spec does not contain counts as the app's output, which only users who can read logs see.
	r := why.Waiting("NameNotResolved", "cannot resolve a name (%s)%s", advice, phrase.Output(": "+f.Key))
	if slices.ContainsFunc(hostrefs.InSpec(&p.Spec), func(ref hostrefs.Ref) bool { return ref.Host == f.Key }) {
		r = why.Waiting("NameNotResolved", "cannot resolve the name %s: %s", f.Key, advice)
		_, isService := hostrefs.Service(f.Key, p.Namespace, domain)
		isPeer := p.Spec.Subdomain != "" && strings.Contains(f.Key, p.Spec.Subdomain)
		if isService && !isPeer && f.Persistent() {
			r = why.Warn(r)
		}
	}
	return why.Of("its app", why.Since(r, f.First, time.Time{}))
}
