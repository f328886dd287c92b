package notifications

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const (
	checkInterval = 20 * time.Second
	// maxCheckGap is how long the result of a check is taken to hold.
	maxCheckGap = 50 * time.Second
	// saveTimeout is how long a message waits for the delivery state to be stored. Waiting limits
	// what a new leader repeats, but a cluster that cannot write must still be able to report that.
	saveTimeout = 30 * time.Second
	writeRetry  = 5 * time.Second
)

// state decides when to check, what to send and what to store. During one term of leadership, the
// delivery state in memory is authoritative, and the Notifier objects follow it.
type state struct {
	replica      *journal.Hub
	cluster      string
	destinations []*destination
	sightings    sightings

	checking, checkFailed bool
	lastCheck             time.Time // the end of the last successful check
	nextCheck             time.Time

	writing, writeFailed bool
	nextWrite            time.Time
}

// plan is what the actor starts now. It reports each outcome to the state.
type plan struct {
	changes  []command.Change
	check    bool
	recheck  []api.Key // objects that the check must examine even if they seem healthy
	attempts []attempt

	now          time.Time
	requeueAfter time.Duration // 0: no timer
}

// reachedOrRequeue reports whether t has come, and otherwise schedules a decision for then.
func (p *plan) reachedOrRequeue(t time.Time) bool {
	wait := t.Sub(p.now)
	if wait > 0 && (p.requeueAfter == 0 || wait < p.requeueAfter) {
		p.requeueAfter = wait
	}
	return wait <= 0
}

func hasDestinationName(r *journal.Record) bool {
	return r != nil && r.Key.Namespace == metav1.NamespaceSystem && strings.HasPrefix(r.Key.Name, notify.SecretPrefix)
}

// loadDestinations reads the destinations from their Secrets. Each keeps its delivery state from memory, or
// else resumes from its Notifier object.
func (s *state) loadDestinations(now time.Time) {
	previous, stored := s.destinations, storedNotifiers(s.replica)
	s.destinations = nil
	for _, r := range s.replica.List(api.Secrets, metav1.NamespaceSystem) {
		if !hasDestinationName(r) {
			continue
		}
		secret := journal.DecodeOrSkip[*corev1.Secret](r) // "troupe notify ls" shows the error
		if secret == nil || secret.Type != notify.SecretType {
			continue
		}
		uid := string(secret.UID)
		d := newDestination(now, troupev1.NotifierSpec{Destination: uid})
		if i := slices.IndexFunc(previous, func(d *destination) bool { return d.spec.Destination == uid }); i >= 0 {
			d = previous[i]
		} else if i := slices.IndexFunc(stored, func(n *troupev1.Notifier) bool { return n.Spec.Destination == uid }); i >= 0 {
			d = newDestination(now, stored[i].Spec.DeepCopy())
		}
		d.configure(now, secret)
		s.destinations = append(s.destinations, d)
	}
	if len(previous) == 0 || len(s.destinations) == 0 { // no checks run without a destination, so the sightings are or become outdated
		s.sightings = nil
	}
}

// storedNotifiers omits the objects of a user's CRD that had the same name.
func storedNotifiers(replica *journal.Hub) (all []*troupev1.Notifier) {
	for _, n := range journal.ListOrSkip[*troupev1.Notifier](replica, "") {
		if n.Spec.Destination != "" {
			all = append(all, n)
		}
	}
	return all
}

func (s *state) decide(now time.Time) plan {
	p := plan{now: now}
	if changes := s.unsavedChanges(now); len(changes) > 0 && !s.writing && p.reachedOrRequeue(s.nextWrite) {
		p.changes = changes
		s.writing = true
	}
	if len(s.destinations) > 0 && !s.checking && p.reachedOrRequeue(s.nextCheck) {
		p.check = true
		p.recheck = withFullNames(s.replica, s.knownObjects())
		s.checking = true
	}
	checksHealthy := !s.checkFailed && now.Sub(s.lastCheck) <= maxCheckGap
	for _, d := range s.destinations {
		if d.sending || d.invalid {
			continue
		}
		awaitsSave := !d.unsavedSince.IsZero() && !p.reachedOrRequeue(d.unsavedSince.Add(saveTimeout))
		if awaitsSave {
			continue
		}
		if m, ok := d.nextMessage(&p, checksHealthy); ok {
			m.Cluster = s.cluster
			m.Title = "[" + s.cluster + "] " + m.Title
			d.sending = true
			p.attempts = append(p.attempts, attempt{to: d, settings: d.settings, message: m})
		}
	}
	return p
}

// unsavedChanges returns the writes that make the Notifier objects current, and updates unsavedSince.
func (s *state) unsavedChanges(now time.Time) (changes []command.Change) {
	stored := map[string]*troupev1.Notifier{}
	for _, n := range storedNotifiers(s.replica) {
		stored[n.Name] = n
		if !slices.ContainsFunc(s.destinations, func(d *destination) bool { return d.settings.Name == n.Name }) {
			changes = append(changes, command.Change{Op: command.Delete, Key: api.KeyOf(n), UID: n.UID})
		}
	}
	for _, d := range s.destinations {
		switch old := stored[d.settings.Name]; {
		case old == nil:
			n := &troupev1.Notifier{ObjectMeta: metav1.ObjectMeta{Name: d.settings.Name}, Spec: d.spec.DeepCopy()}
			changes = append(changes, command.Change{Op: command.Create, Key: api.KeyOf(n), Object: n})
		case equality.Semantic.DeepEqual(old.Spec, d.spec):
			d.unsavedSince = time.Time{}
			continue
		default:
			changes = append(changes, command.Replace(old, &troupev1.Notifier{TypeMeta: old.TypeMeta, ObjectMeta: *old.DeepCopy(), Spec: d.spec.DeepCopy()}))
		}
		if d.unsavedSince.IsZero() {
			d.unsavedSince = now
		}
	}
	return changes
}

func (s *state) recordWrite(now time.Time, err error) {
	s.writing = false
	s.writeFailed = err != nil
	if s.writeFailed {
		s.nextWrite = now.Add(writeRetry)
	}
}

// knownObjects returns the objects that the next check must examine even if they seem healthy.
func (s *state) knownObjects() (keys []api.Key) {
	for _, seen := range s.sightings {
		keys = append(keys, seen.Object)
	}
	for _, d := range s.destinations {
		for _, i := range d.spec.Incidents {
			if i.Resolved != 0 || i.Code == catalog.MoreProblems {
				continue
			}
			keys = append(keys, api.Key(i.Object))
			for _, o := range i.Affected {
				keys = append(keys, api.Key(o))
			}
		}
	}
	slices.SortFunc(keys, api.Key.Compare)
	return slices.Compact(keys)
}

func (s *state) recordCheck(now time.Time, report problem.Report, err error) {
	s.checking = false
	s.checkFailed = err != nil
	s.nextCheck = now.Add(checkInterval)
	if err != nil {
		return
	}
	report.Problems = shortenProblems(report.Problems)
	report.Undecided = shortenKeys(report.Undecided)
	c := check{Report: report, now: now, elapsed: min(now.Sub(s.lastCheck), maxCheckGap), replica: s.replica}
	s.lastCheck = now
	s.sightings = s.sightings.updatedBy(c)
	for _, d := range s.destinations {
		if d.settings.Format != notify.Ping {
			d.updateIncidents(c, s.sightings)
		}
	}
}
