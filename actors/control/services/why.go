package services

import (
	"maps"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/composelabels"
	"github.com/troupe-sh/troupe/api/ingressnet"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// Explain implements [reconcile.Explainer]. It tells `troupe why` whether the Service gets traffic to its pods.
func (s *state) Explain(_ api.Key, _ time.Time) *messages.Reason {
	hub := s.hub.Snapshot()
	svc := journal.MustLookup[*corev1.Service](hub, s.key)
	if svc == nil {
		return nil
	}
	if r := reconcile.Leaving(hub, svc); r != nil { // the Service is being deleted
		return r
	}
	r := s.explainBalancer(svc, s.explainBackends(svc))
	var code string
	var all []phrase.Text // the same problems as in the Events
	for _, w := range slices.SortedFunc(maps.Keys(s.reported), func(a, b problem) int { return strings.Compare(a.message.String(), b.message.String()) }) {
		if w.reason != catalog.NoPods { // covered by r
			all = append(all, w.message)
			if code == "" || code == catalog.TargetPortMissing { // which is harmless for an unused port, so it must hide nothing
				code = w.reason
			}
		}
	}
	if code == catalog.TargetPortMissing && r.Code == catalog.NoNodeForAddress {
		why.Append(r, "; %s", phrase.Join(all, "; "))
	} else if len(all) > 0 {
		return why.For(why.Stuck(code, "has a problem: %s", phrase.Join(all, "; ")), r.Causes...)
	}
	return r
}

func (s *state) explainBackends(svc *corev1.Service) *messages.Reason {
	if svc.Spec.Type == corev1.ServiceTypeExternalName {
		return why.Done("is an alias for %s", svc.Spec.ExternalName)
	}
	if s.key == api.DNSService && svc.Spec.ClusterIP == (api.ServiceRange{Prefix: s.config.Ranges.Services}).DNS().String() {
		return why.Done("is the cluster DNS address, which each node serves itself")
	}
	if s.key == ingressnet.Service && ingressnet.IsManaged(svc) {
		return s.explainIngress(svc)
	}
	if len(svc.Spec.Selector) == 0 {
		//lint:ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them
		if _, written := s.hub.Get(journal.Key[*corev1.Endpoints](s.key.Namespace, s.key.Name)); !written && !s.hasEndpointSlice() {
			return why.Stuck(catalog.NoEndpoints, "has no endpoints: it has no selector, and no Endpoints or EndpointSlice was created for it")
		}
		return why.Done("routes to manually managed endpoints")
	}
	pods := s.pods(svc)
	ready, since, unreadyPods := reconcile.Unready(pods)
	labels := metav1.FormatLabelSelector(&metav1.LabelSelector{MatchLabels: svc.Spec.Selector})
	switch {
	case len(pods) == 0 && s.isCompletedOneShot(svc):
		return why.Done("belongs to a one-shot service that has completed")
	case len(pods) == 0 && s.hasWorkload(svc):
		return why.Since(why.Waiting(catalog.WorkloadHasNoPods, "has no endpoints: the workload that creates pods with the labels %s currently has none", labels), s.noPodsSince, time.Time{})
	case len(pods) == 0:
		return why.Since(why.Stuck(catalog.NoPods, "has no endpoints: no pod has the labels %s", labels), s.noPodsSince, time.Time{})
	case svc.Spec.PublishNotReadyAddresses:
		return why.Done("routes to %s, ready or not", why.Count(len(pods), "pod"))
	case ready == 0:
		r := why.Stuck(catalog.NoReadyEndpoints, "has no ready endpoint: %s", reconcile.OfPods(ready, len(pods)))
		return why.For(why.Since(r, since, time.Time{}), unreadyPods...)
	case ready < len(pods):
		r := why.Waiting(catalog.PodsNotReady, "routes to %s: %s", why.Count(ready, "pod"), reconcile.OfPods(ready, len(pods)))
		return why.For(why.Since(r, since, time.Time{}), unreadyPods...)
	}
	return why.Since(why.Done("routes to %s: %s", why.Count(ready, "pod"), reconcile.OfPods(ready, len(pods))), since, time.Time{})
}

// isCompletedOneShot reports whether svc only provides the name of a Compose service whose Job has succeeded.
func (s *state) isCompletedOneShot(svc *corev1.Service) bool {
	if !composelabels.IsManaged(svc) {
		return false
	}
	job := journal.MustGet[*batchv1.Job](s.hub, svc.Namespace, svc.Labels[composelabels.Service])
	return job != nil && job.Status.CompletionTime != nil
}

// hasEndpointSlice reports whether any EndpointSlice is labeled for the Service.
func (s *state) hasEndpointSlice() bool {
	return slices.ContainsFunc(s.hub.List(endpointSlices, s.key.Namespace), func(r *journal.Record) bool {
		return reconcile.Object(r).GetLabels()[discoveryv1.LabelServiceName] == s.key.Name
	})
}
