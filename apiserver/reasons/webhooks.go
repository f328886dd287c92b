package reasons

import (
	"context"
	"slices"

	registration "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/phrase"
	"github.com/troupe-sh/troupe/messages"
)

var webhookResources = []string{"mutatingwebhookconfigurations.admissionregistration.k8s.io", "validatingwebhookconfigurations.admissionregistration.k8s.io"}

// unservedWebhook is a webhook with failurePolicy Fail whose Service cannot take calls.
type unservedWebhook struct {
	name    string
	service api.Key
	defect  phrase.Text
}

// unservedWebhooks is empty unless o is a webhook configuration.
func (q *inquiry) unservedWebhooks(o api.Object) (all []unservedWebhook) {
	check := func(name string, policy *registration.FailurePolicyType, rules int, ref *registration.ServiceReference) {
		if ref == nil || rules == 0 || ptr.Deref(policy, registration.Fail) != registration.Fail {
			return
		}
		key := api.Key{Resource: services, Namespace: ref.Namespace, Name: ref.Name}
		if defect := q.webhookServiceDefect(key, ptr.Deref(ref.Port, 443)); !defect.Empty() && q.viewer.CanRead(key) {
			all = append(all, unservedWebhook{name, key, defect})
		}
	}
	switch o := o.(type) {
	case *registration.MutatingWebhookConfiguration:
		for _, w := range o.Webhooks {
			check(w.Name, w.FailurePolicy, len(w.Rules), w.ClientConfig.Service)
		}
	case *registration.ValidatingWebhookConfiguration:
		for _, w := range o.Webhooks {
			check(w.Name, w.FailurePolicy, len(w.Rules), w.ClientConfig.Service)
		}
	}
	return all
}

// webhookServiceDefect returns why a Service cannot take calls on port, or an empty text.
func (q *inquiry) webhookServiceDefect(key api.Key, port int32) phrase.Text {
	svc, ok := q.object(key).(*corev1.Service)
	if !ok {
		return phrase.Plain("does not exist")
	}
	switch i := slices.IndexFunc(svc.Spec.Ports, func(p corev1.ServicePort) bool { return p.Port == port }); {
	case svc.Spec.Type == corev1.ServiceTypeExternalName:
	case i < 0:
		return phrase.Format("has no port %d", port)
	case !sleepingService(svc) && len(q.readyEndpoints(svc, &svc.Spec.Ports[i])) == 0:
		return phrase.Plain("has no ready endpoint")
	}
	return phrase.Text{}
}

// refineWebhooks adds the webhooks of o whose Services cannot take calls to r, the explanation of o.
func (d *diagnosis) refineWebhooks(ctx context.Context, r *messages.Reason, o api.Object) {
	for _, w := range d.unservedWebhooks(o) {
		cause := why.Of("webhook "+w.name, why.Stuck("WebhookUnavailable",
			"rejects every write that it matches, because its Service %s %s: repair the Service, or delete the configuration", w.service, w.defect))
		if d.exists(w.service) {
			cause.Causes = append(cause.Causes, d.explainFailing(ctx, w.service)...)
		}
		// Replace the reports of this webhook's failed calls, which cause explains.
		r.Causes = slices.DeleteFunc(r.Causes, func(c *messages.Reason) bool { return c.Name == cause.Name })
		r.Causes = append(r.Causes, cause)
	}
	if len(r.Causes) > 0 {
		why.SetState(r, stateStuck, "WritesRejected")
		why.SetText(r, phrase.Plain("blocks writes"))
	}
}

// failingWebhooks explains the configurations that block writes.
func (q *inquiry) failingWebhooks(ctx context.Context) (all []*messages.Reason) {
	for _, resource := range webhookResources {
		for _, record := range q.list(resource, "") {
			if key := record.Key; len(q.unservedWebhooks(q.object(key))) > 0 || len(q.observedFailures(ctx, key)) > 0 {
				all = append(all, q.diagnose(ctx, key))
			}
		}
	}
	return all
}
