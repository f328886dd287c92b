package certificates

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/mailbox"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/certificate"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const ordersBatch = 200 // changes in one commit

func newOrders(v view) func(mailbox.Work) reconcile.Decider {
	return func(mailbox.Work) reconcile.Decider { return &orders{view: v} }
}

// orders decides about what all ACME orders share: each namespace's limit, and the ConfigMap of
// HTTP-01 challenges. With a single writer, concurrent orders neither conflict nor exceed a limit.
type orders struct {
	view                      // read access to the cluster state
	dirty           bool      // a reconcile is needed
	nextAdmissionAt time.Time // when a namespace may order again; zero if none waits
	parsed          map[*journal.Record]recordSummary
}

// recordSummary is what orders needs of a record, without its certificate.
type recordSummary struct {
	certificate.Record
	domains []string // see limitedDomains
}

// Reset implements [reconcile.Follower].
func (o *orders) Reset() { o.dirty = true }

// Changed implements [reconcile.Follower].
func (o *orders) Changed(changes []journal.Changed) {
	for _, c := range changes {
		key := cmp.Or(c.New, c.Old).Key
		o.dirty = o.dirty || isRecordKey(key) || key == settingsKey || key == ingressapi.Challenges
	}
}

// Decide implements [reconcile.Decider].
func (o *orders) Decide(now time.Time) (d reconcile.Decision) {
	admissionDue := !o.nextAdmissionAt.IsZero() && !now.Before(o.nextAdmissionAt)
	if o.dirty || admissionDue {
		records := o.records()
		d.Changes = append(o.publish(records), o.admit(records, now)...)
		o.dirty = len(d.Changes) > 0 // check again, in case a change is rejected
	}
	if !o.nextAdmissionAt.IsZero() {
		d.Again = o.nextAdmissionAt.Sub(now)
	}
	return d
}

// records lists the Secrets in kube-system that record each certificate's progress. It parses into o.parsed only
// those that have changed.
func (o *orders) records() (all []*journal.Record) {
	previous := o.parsed
	o.parsed = make(map[*journal.Record]recordSummary, len(previous))
	for _, stored := range o.hub.List(api.Secrets, metav1.NamespaceSystem) {
		summary, ok := previous[stored]
		if !ok {
			r := recordIn(stored)
			if r == nil {
				continue
			}
			summary = recordSummary{certificate.Record{Namespace: r.Namespace, Order: r.Order, Ordered: r.Ordered, Issuances: r.Issuances}, limitedDomains(r)}
		}
		o.parsed[stored] = summary
		all = append(all, stored)
	}
	return all
}

// publish makes the ConfigMap hold exactly the HTTP-01 challenges of the current orders.
func (o *orders) publish(records []*journal.Record) []command.Change {
	tokens := map[string]string{}
	for _, stored := range records {
		if order := o.parsed[stored].Order; order != nil {
			for _, c := range order.Challenges {
				if !c.IsDNS() {
					tokens[c.Token] = c.Value
				}
			}
		}
	}
	if len(tokens) > 0 {
		return reconcile.Ensure(o.hub, ingressapi.Challenges, func(m *corev1.ConfigMap) {
			if isNew := m.UID == ""; isNew {
				m.Labels = map[string]string{managedByLabel: component}
			}
			m.Data = tokens
		})
	}
	if current := o.challenges(); current != nil {
		return []command.Change{{Op: command.Purge, Key: ingressapi.Challenges, UID: current.UID}}
	}
	return nil
}

// admit lets queued orders proceed while their namespace is below its limits.
func (o *orders) admit(records []*journal.Record, now time.Time) (changes []command.Change) {
	o.nextAdmissionAt = time.Time{}
	settings, _ := o.settings()
	if settings.Mode != certificate.ModeACME {
		return nil // the certificates' actors abandon their orders
	}
	limit := settings.ACME.NamespaceLimit
	counted := map[string][]time.Time{} // the times of the orders that count against the limit, by namespace
	domains := domainUsage{}
	for _, stored := range records {
		r := o.parsed[stored]
		domains.addRecord(r)
		counted[r.Namespace] = append(counted[r.Namespace], recent(r.Ordered, now)...)
	}
	for _, stored := range records {
		summary := o.parsed[stored]
		if summary.Order == nil || summary.Order.Admitted || len(changes) >= ordersBatch {
			continue
		}
		namespace := summary.Namespace
		if problem := domains.obstacle(summary, domainLimit(settings.ACME)); problem != nil {
			changes = append(changes, o.delay(stored, *problem, now)...)
			continue
		}
		if len(counted[namespace]) < limit {
			domains.addOrder(summary)
			counted[namespace] = append(counted[namespace], now)
			changes = append(changes, updateRecord(stored, func(r *certificate.Record) {
				r.Order.Admitted = true
				r.Order.Obstacle = nil
				r.Ordered = append(r.Ordered, now)
			}))
			continue
		}
		if at := nextAdmission(counted[namespace], limit); o.nextAdmissionAt.IsZero() || at.Before(o.nextAdmissionAt) {
			o.nextAdmissionAt = at
		}
		problem := certificate.Problemf(certificate.NamespaceLimit,
			"namespace %s has reached its limit of ACME orders (%d in 24 hours): wait, or raise --namespace-limit of \"troupe https acme\"", namespace, limit)
		changes = append(changes, o.delay(stored, problem, now)...)
	}
	return changes
}

// delay stores and reports why an order waits, if that has changed.
func (o *orders) delay(stored *journal.Record, problem certificate.Problem, now time.Time) []command.Change {
	if known := o.parsed[stored].Order.Obstacle; known != nil && *known == problem {
		return nil
	}
	update := updateRecord(stored, func(r *certificate.Record) { r.Order.Obstacle = &problem })
	return append([]command.Change{update}, o.warningEvent(recordIn(stored), problem, now)...)
}

func updateRecord(stored *journal.Record, edit func(*certificate.Record)) command.Change {
	secret, r := journal.MustDecode[*corev1.Secret](stored), recordIn(stored)
	edit(r)
	return command.Replace(secret, r.Store(secret))
}

// recent returns the times of the orders that still count against a limit.
func recent(ordered []time.Time, now time.Time) []time.Time {
	return slices.DeleteFunc(slices.Clone(ordered), func(at time.Time) bool { return !at.Add(certificate.LimitPeriod).After(now) })
}

// nextAdmission returns when fewer than limit orders will count, or zero if that is so already.
// It sorts counted.
func nextAdmission(counted []time.Time, limit int) time.Time {
	if len(counted) < limit || limit < 1 {
		return time.Time{}
	}
	slices.SortFunc(counted, time.Time.Compare)
	// Once this order stops counting, only the limit-1 newer ones remain.
	decisive := counted[len(counted)-limit]
	return decisive.Add(certificate.LimitPeriod)
}
