// Package webhookfailures remembers failed calls of admission webhooks, for "troupe why" and notifications.
package webhookfailures

import (
	"maps"
	"regexp"
	"slices"
	"sync"
	"time"

	registration "k8s.io/api/admissionregistration/v1"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// Without further requests, a recovery goes unnoticed. An outage shorter than briefOutage is therefore reported
// only for briefRetention, too short to cause a notification, and a longer one for lastingRetention.
const (
	briefOutage      = 10 * time.Second
	briefRetention   = 30 * time.Second
	lastingRetention = 5 * time.Minute
)

// callFailure matches the plugins' error, which does not wrap its cause.
var callFailure = regexp.MustCompile(`^Internal error occurred: failed calling webhook "([^"]+)": (.{0,500})`)

type webhookID struct{ resource, name string }

// RequestClass groups requests that probably go to the same webhooks.
type RequestClass struct {
	Resource, Subresource, Namespace, Operation string
}

type webhookFailure struct {
	first, last time.Time
	seq         uint64 // the replica's revision at the last failure
	request     RequestClass
	cause       string
}

// isCurrent reports whether the failure is still to be reported.
func (f webhookFailure) isCurrent(now time.Time) bool {
	lasting := f.last.Sub(f.first) >= briefOutage
	return now.Sub(f.last) < briefRetention || lasting && now.Sub(f.last) < lastingRetention
}

// Tracker holds the webhooks whose failed calls have rejected requests on this server.
type Tracker struct {
	mu        sync.Mutex
	byWebhook map[webhookID]webhookFailure
}

// Record stores a failed call, and forgets the failures that have expired or whose class of request now succeeded.
// resource is that of the webhook configurations, mutating or validating.
func (w *Tracker) Record(resource string, request RequestClass, err error, seq uint64, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.byWebhook, func(id webhookID, f webhookFailure) bool {
		expired := now.Sub(f.last) >= lastingRetention
		recovered := err == nil && id.resource == resource && f.request == request
		return expired || recovered
	})
	if err == nil {
		return
	}
	if match := callFailure.FindStringSubmatch(err.Error()); match != nil {
		id := webhookID{resource: resource, name: match[1]}
		f := webhookFailure{first: now, last: now, seq: seq, request: request, cause: match[2]}
		if earlier, ok := w.byWebhook[id]; ok {
			f.first = earlier.first
		}
		if w.byWebhook == nil {
			w.byWebhook = map[webhookID]webhookFailure{}
		}
		w.byWebhook[id] = f
	}
}

// Observe reports the configurations whose webhooks have failed since their last change.
func (w *Tracker) Observe(state *journal.State, now time.Time) (found []*messages.Observation) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, f := range w.byWebhook {
		for _, record := range state.List(id.resource, "") {
			configUnchanged := record.Seq <= f.seq
			if o, err := record.Object(); err == nil && f.isCurrent(now) && configUnchanged && hasWebhook(o, id.name) {
				r := why.Stuck(catalog.WebhookCallFailed, "cannot be called, so writes of %s are rejected: check its server, address and caBundle, or delete the configuration%s",
					f.request.Resource, phrase.Output("; last error: "+f.cause))
				r = why.Since(r, f.first, time.Time{})
				r = why.Of("webhook "+id.name, r) // the subject of the sentence
				why.Details(r).Host = id.name
				found = append(found, why.Observation(record.Key, o.GetUID(), r))
			}
		}
	}
	return found
}

func hasWebhook(o api.Object, name string) bool {
	switch o := o.(type) {
	case *registration.MutatingWebhookConfiguration:
		return slices.ContainsFunc(o.Webhooks, func(w registration.MutatingWebhook) bool { return w.Name == name })
	case *registration.ValidatingWebhookConfiguration:
		return slices.ContainsFunc(o.Webhooks, func(w registration.ValidatingWebhook) bool { return w.Name == name })
	}
	return false
}
