// Package controltest runs the whole control tree in virtual time on an in-memory journal, for
// the tests of its actors. Those tests are in this directory, in files named after the
// controller, so that one test binary links the tree for all of them.
package controltest

import (
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/kit/actortest"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	nodeingress "github.com/troupe-sh/troupe/actors/node/ingress"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/agent/builtin"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/strategy"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/model"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/internal/wallclock/clocktest"
	"github.com/troupe-sh/troupe/internal/workerpool"
	"github.com/troupe-sh/troupe/messages"
)

// settleTime is long enough for the writes that follow from one commit, including the registry's batching and
// the backoff after two conflicts (see package reconcile).
const settleTime = 200 * time.Millisecond

// World is a running control tree.
type World struct {
	T       *testing.T
	Journal *model.Journal
	Agent   *agent.Agent
	Tree    *supervise.Running // its control tree
	System  *actor.ActorSystem
	Clock   clocktest.Clock // of the tree
	ids     int             // numbers the commits

	mu     sync.Mutex
	silent map[string]bool // nodes that send no heartbeats
}

// Run starts the tree in a synctest bubble and calls body.
func Run(t *testing.T, body func(w *World)) {
	t.Helper()
	RunWith(t, actors.ControlDeps{}, body)
}

// RunWith is Run with further dependencies, including the network options, and with features that need adapters.
func RunWith(t *testing.T, d actors.ControlDeps, body func(w *World), features ...agent.Feature) {
	t.Helper()
	d.Seal = func(_ api.Key, value []byte) []byte { return value } // no encryption at rest
	synctest.Test(t, func(t *testing.T) {
		log := slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
		w := &World{T: t, Journal: model.New(model.Options{Decode: api.Decode}), System: supervise.NewSystem(log), silent: map[string]bool{}}
		w.Agent = agent.New(agent.Config{
			Shared: actors.Shared{
				System: w.System, Node: "leader", Kernel: actortest.Kernel(&w.Clock), Log: log,
				Network: actors.Network{
					Pods: netip.MustParsePrefix("10.244.0.0/16"), Domain: "cluster.local", Options: d.Options,
					Services: api.ServiceRange{Prefix: netip.MustParsePrefix("10.96.0.0/16"), Prefix6: d.Services6},
				},
			},
			Trees:   supervise.Options{Dispatcher: workerpool.New(t.Context().Done())},
			Replica: w.Journal.Hub, Journal: oneTerm{w.Journal},
			Features: append(features, builtin.Ingress(nodeingress.Deps{}), builtin.ScaleToZero(nil)),
			Fell: func(tree string, err error) {
				t.Errorf("the root supervisor of the %s tree exceeded its restart limit: %v", tree, err)
			},
		})
		w.Agent.Lead(d)
		w.Tree = w.Agent.Control()
		synctest.Wait()
		done := make(chan struct{})
		go w.sendHeartbeats(done)
		stopHeartbeats := sync.OnceFunc(func() { close(done) })
		defer stopHeartbeats() // also if body fails the test
		body(w)
		w.checkEventSources()
		stopHeartbeats()
		w.Agent.Stop()
		w.System.Shutdown()
		time.Sleep(2 * time.Second) // protoactor counts dead letters for a second
	})
}

// sendHeartbeats sends heartbeats for every Node that is not silenced.
func (w *World) sendHeartbeats(done <-chan struct{}) {
	for {
		for _, r := range w.Journal.Hub().List("nodes", "") {
			if !w.Silent(r.Key.Name) {
				w.System.Root.Send(w.System.NewLocalPID(actors.LivenessPath), liveness.Heartbeat{Node: r.Key.Name})
			}
		}
		select {
		case <-done:
			return
		case <-time.After(liveness.Every):
		}
	}
}

// Silence stops the nodes' heartbeats.
func (w *World) Silence(nodes ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, n := range nodes {
		w.silent[n] = true
	}
}

// Speak resumes the nodes' heartbeats.
func (w *World) Speak(nodes ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, n := range nodes {
		delete(w.silent, n)
	}
}

// Silent reports whether a node's heartbeats are stopped.
func (w *World) Silent(node string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.silent[node]
}

// Advance lets d of virtual time pass.
func (w *World) Advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// Commit sends changes under a new ID and waits for the result.
func (w *World) Commit(changes ...command.Change) *command.Committed {
	w.T.Helper()
	w.ids++
	return w.CommitAs("test#"+strconv.Itoa(w.ids), changes...)
}

// CommitAs sends changes under the given ID and waits for the result.
func (w *World) CommitAs(id string, changes ...command.Change) *command.Committed {
	w.T.Helper()
	future := w.System.Root.RequestFuture(w.System.NewLocalPID(actors.RegistryPath), &command.Commit{ID: id, Author: command.Author{Actor: "test"}, Changes: changes}, time.Minute)
	answer, err := future.Result()
	if err != nil {
		w.T.Fatalf("commit %s: %v", id, err)
	}
	w.Advance(settleTime)
	return answer.(*command.Committed)
}

// Must sends one change, fails the test if it is refused, and returns the object.
func (w *World) Must(change command.Change) api.Object {
	w.T.Helper()
	answer := w.Commit(change)
	if answer.Err != nil {
		w.T.Fatalf("%s: %v", change.Key, answer.Err)
	}
	if err := answer.Results[0].Err; err != nil {
		w.T.Fatalf("%s: %v", change.Key, err)
	}
	return answer.Results[0].Object
}

// Create defaults, validates and stores an object, as the API server does.
func (w *World) Create(object api.Object) api.Object {
	w.T.Helper()
	prepared, err := strategy.Prepare(object)
	if err != nil {
		w.T.Fatal(err)
	}
	return w.Must(command.Change{Op: command.Create, Key: api.KeyOf(prepared), Object: prepared})
}

// Put defaults and stores an object with its status, without validation.
func (w *World) Put(object api.Object) api.Object {
	w.T.Helper()
	kubescheme.Scheme.Default(object)
	return w.Must(command.Change{Op: command.Create, Key: api.KeyOf(object), Object: object})
}

// Update applies change to a copy of the object at key, and stores the result.
func Update[T api.Object](w *World, key api.Key, change func(T)) T {
	w.T.Helper()
	object := w.Get(key)
	if object == nil {
		w.T.Fatalf("update %s: the object does not exist", key)
	}
	object = object.DeepCopyObject().(api.Object)
	change(object.(T))
	return w.Must(command.Change{Op: command.Update, Key: key, Object: object}).(T)
}

// Delete begins the deletion of an object as a client's request does.
func (w *World) Delete(key api.Key) {
	w.T.Helper()
	object := w.Get(key)
	if object == nil {
		w.T.Fatalf("delete %s: the object does not exist", key)
	}
	updated, gone := api.BeginDelete(object, nil, time.Now())
	if gone {
		w.Must(command.Change{Op: command.Delete, Key: key})
	} else {
		w.Must(command.Change{Op: command.Update, Key: key, Object: updated})
	}
}

// Get returns an object, or nil if it does not exist.
func (w *World) Get(key api.Key) api.Object {
	w.T.Helper()
	record, ok := w.Journal.Hub().Get(key)
	if !ok {
		return nil
	}
	object, err := record.Object()
	if err != nil {
		w.T.Fatalf("read %s: %v", key, err)
	}
	return object
}

// List reads the objects of a resource in a namespace, in the order of their names.
func List[T api.Object](w *World, resource, namespace string) (objects []T) {
	w.T.Helper()
	for _, record := range w.Journal.Hub().List(resource, namespace) {
		object, err := record.Object()
		if err != nil {
			w.T.Fatalf("read %s: %v", record.Key, err)
		}
		objects = append(objects, object.(T))
	}
	return objects
}

// Names reads the names of the objects of a resource in a namespace.
func (w *World) Names(resource, namespace string) (names []string) {
	for _, record := range w.Journal.Hub().List(resource, namespace) {
		names = append(names, record.Key.Name)
	}
	slices.Sort(names)
	return names
}

// Fail makes the actor at path panic, and waits for its restart.
func (w *World) Fail(path string) {
	w.T.Helper()
	if err := w.Tree.Fail(path); err != nil {
		w.T.Fatal(err)
	}
	synctest.Wait()
}

// Restarts is how often the actor at path was restarted.
func (w *World) Restarts(path string) int {
	for _, s := range w.Tree.Actors() {
		if s.Path == path {
			return s.Restarts
		}
	}
	w.T.Fatalf("no actor at %s", path)
	return 0
}

// Reasons returns the sorted reasons of an object's Events, with their counts.
func (w *World) Reasons(namespace, name string) (reasons []string) {
	for _, e := range List[*corev1.Event](w, "events", namespace) {
		if e.InvolvedObject.Name == name {
			reasons = append(reasons, fmt.Sprintf("%s×%d", e.Reason, e.Count))
		}
	}
	slices.Sort(reasons)
	return reasons
}

// Why returns an object's explanation from the control tree and the agents in besides. Each reason is one
// line, with its causes indented below it.
func (w *World) Why(key api.Key, besides ...*agent.Agent) string {
	var lines []string
	var write func(r *messages.Reason, indent string)
	write = func(r *messages.Reason, indent string) {
		w.checkReason(r)
		lines = append(lines, indent+r.Subject+" "+r.Text)
		for _, c := range r.Causes {
			write(c, indent+"  ")
		}
	}
	write(w.Agent.WhyObject(w.T.Context(), key, besides...), "")
	return strings.Join(lines, "\n")
}

// checkEventSources fails the test if an Event has an unexpected source component. Events that tests create
// have no source.
func (w *World) checkEventSources() {
	known := []string{
		"", corev1.DefaultSchedulerName, "kubelet", "certificate-controller", "ingress-controller", "replication-controller", "replicaset-controller", "deployment-controller", "node-controller", "taint-eviction-controller",
		"garbage-collector-controller", "pod-garbage-collector-controller", "endpoint-slice-controller", "service-controller", "namespace-controller", "scale-to-zero", "rollout-controller", "rebalancer", persistent.Provisioner,
	}
	for _, e := range List[*corev1.Event](w, "events", "") {
		if !slices.Contains(known, e.Source.Component) || e.ReportingController != e.Source.Component {
			w.T.Errorf("event %s of %s has source %q and reporting controller %q, want the same known component in both", e.Reason, e.InvolvedObject.Name, e.Source.Component, e.ReportingController)
		}
	}
}

// oneTerm is a journal that never reports a loss of leadership, so the control tree keeps running and must
// detect the loss itself.
type oneTerm struct{ *model.Journal }

// Leadership implements [journal.Journal].
func (j oneTerm) Leadership(f func(journal.Leadership)) {
	// The journal calls back immediately with the current leadership. Later calls do not reach f.
	var current journal.Leadership
	j.Journal.Leadership(func(l journal.Leadership) { current = l })
	f(current)
}
