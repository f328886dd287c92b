package notifications

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/api/problem"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// This is the fixture for the notification tests. The state under test periodically checks the cluster for problems,
// and sends them to destinations, which are webhooks configured in Secrets. It stores its progress in the hub, the
// in-memory cluster state.

const warning, failure = messages.Severity_SEVERITY_WARNING, messages.Severity_SEVERITY_ERROR

// world drives a state as its actor does: it decides only after an outcome or a requested timer. Each check, write and
// request takes one second. A check returns problems, the undecided objects (whose health is unknown) and checkErr.
// readOnly fails all writes, and respond, if set, decides whether a delivery fails.
type world struct {
	*testing.T
	state    *state
	hub      *journal.Hub
	now      time.Time
	timer    time.Time
	outcomes []func()

	problems  map[string]problem.Problem
	undecided map[api.Key]bool
	checkErr  error
	readOnly  bool
	respond   func(attempt) *notify.Failure

	received                 map[string][]notify.Message // by destination
	checks, writes, requests int
}

func newWorld(t *testing.T, destinations ...string) *world {
	w := &world{
		T: t, hub: journal.NewHub(journal.NewState(api.Decode)), now: time.Unix(1_800_000_000, 0),
		problems: map[string]problem.Problem{}, undecided: map[api.Key]bool{}, received: map[string][]notify.Message{},
	}
	w.changeLeader()
	for _, name := range destinations {
		w.configure(name, map[string]string{})
	}
	return w
}

// store deletes key if o is nil.
func (w *world) store(key api.Key, o api.Object) {
	change := journal.Change{Key: key}
	var err error
	if o != nil {
		if change.Value, err = api.Encode(o); err != nil {
			w.Fatal(err)
		}
	}
	next, err := w.hub.Snapshot().Apply(1, journal.Entry{Epoch: journal.Epoch{Incarnation: 1, Term: 1}, Base: w.hub.Seq(), Changes: []journal.Change{change}})
	if err != nil {
		w.Fatal(err)
	}
	w.hub.Publish(next)
}

func (w *world) configure(name string, values map[string]string) {
	values[notify.KeyURL] = "https://hook.test/" + name
	secret := notify.NewSecret(name, values)
	secret.UID = types.UID(name)
	w.store(api.KeyOf(secret), secret)
	w.reload()
}

func (w *world) reload() {
	w.state.loadDestinations(w.now)
	w.act()
}

// changeLeader discards everything that is not stored, including the outcomes of work in progress.
func (w *world) changeLeader() {
	w.state, w.outcomes = &state{replica: w.hub, cluster: "prod"}, nil
	w.reload()
}

// act makes one decision, and queues the outcomes of its work for the next second.
func (w *world) act() {
	p := w.state.decide(w.now)
	if w.timer = (time.Time{}); p.requeueAfter > 0 {
		w.timer = w.now.Add(p.requeueAfter)
	}
	if len(p.changes) > 0 {
		w.outcomes = append(w.outcomes, func() { w.commit(p.changes) })
	}
	if p.check {
		w.checks++
		w.outcomes = append(w.outcomes, func() { w.state.recordCheck(w.now, w.report(p.recheck), w.checkErr) })
	}
	for _, a := range p.attempts {
		if w.requests++; w.respond != nil {
			a.failure = w.respond(a)
		}
		if a.failure == nil {
			w.received[a.settings.Name] = append(w.received[a.settings.Name], a.message)
		}
		w.outcomes = append(w.outcomes, func() { a.to.recordAttempt(w.now, a) })
	}
}

func (w *world) commit(changes []command.Change) {
	if w.readOnly {
		w.state.recordWrite(w.now, errors.New("read-only"))
		return
	}
	for _, c := range changes {
		w.writes++
		w.store(c.Key, c.Object)
	}
	w.state.recordWrite(w.now, nil)
}

func (w *world) report(known []api.Key) problem.Report {
	r := problem.Report{Undecided: map[api.Key]bool{}}
	for _, id := range slices.Sorted(maps.Keys(w.problems)) {
		r.Problems = append(r.Problems, w.problems[id])
	}
	for _, key := range known {
		r.Undecided[key] = w.undecided[key]
	}
	return r
}

func (w *world) run(d time.Duration) {
	for range d / time.Second {
		outcomes := w.outcomes
		w.now, w.outcomes = w.now.Add(time.Second), nil
		for _, outcome := range outcomes {
			outcome()
			w.act()
		}
		if !w.timer.IsZero() && !w.now.Before(w.timer) {
			w.act()
		}
	}
}

// fail makes every later check report a problem about key.
func (w *world) fail(key api.Key, severity messages.Severity) {
	w.problems[key.String()] = problem.Problem{ID: key.String(), Object: key, Severity: severity, Code: "Broken", Text: "is\nbroken"}
}

func (w *world) node(name string) api.Key {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
	w.store(api.KeyOf(n), n)
	return api.KeyOf(n)
}

func pod(namespace, name string) api.Key {
	return api.Key{Resource: "pods", Namespace: namespace, Name: name}
}

// take returns and forgets what a destination has received.
func (w *world) take(destination string) []notify.Message {
	defer delete(w.received, destination)
	return w.received[destination]
}

// expect checks the titles of a destination's new messages, without the cluster's name, and returns the messages.
func (w *world) expect(destination string, titles ...string) []notify.Message {
	w.Helper()
	var got []string
	all := w.take(destination)
	for _, m := range all {
		got = append(got, strings.TrimPrefix(m.Title, "[prod] "))
	}
	if !slices.Equal(got, titles) {
		w.Fatalf("%s received %q, want %q", destination, got, titles)
	}
	return all
}

func (w *world) expectNoWrites(d time.Duration) {
	w.Helper()
	w.writes = 0
	if w.run(d); w.writes > 0 {
		w.Fatalf("%d writes although nothing changed", w.writes)
	}
}
