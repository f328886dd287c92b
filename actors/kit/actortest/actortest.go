// Package actortest runs one actor in virtual time, with a scripted parent and fake peers.
package actortest

import (
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
)

// Path is the path of the actor under test.
const Path = "test/parent/actor"

// Kit drives the actor under test and records what it sends.
type Kit struct {
	t        *testing.T
	producer actor.Producer
	system   *actor.ActorSystem
	tree     *supervise.Running
	fakes    []*actor.PID

	mu          sync.Mutex
	received    map[string][]any // by recipient; "" is the parent
	deadLetters []string
	expected    map[string]int // the number of panics still allowed, by path
}

// Run calls body with a Kit for producer's actor, inside a testing/synctest bubble. The test fails on an
// unexpected panic of the actor or its children, on a dead letter, and on leaked goroutines.
//
// The actor starts at Start, or at the first Tell, Ask, Advance or Crash, so that body can first Play the
// actors that it contacts on startup.
func Run(t *testing.T, producer actor.Producer, body func(*Kit)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		k := &Kit{t: t, producer: producer, received: map[string][]any{}, expected: map[string]int{}}
		k.system = supervise.NewSystem(k.Log())
		k.system.EventStream.Subscribe(k.deadLetter)
		body(k)
		if k.tree != nil {
			k.tree.Stop()
		}
		for _, pid := range k.fakes {
			_ = k.system.Root.StopFuture(pid).Wait()
		}
		k.system.Shutdown()
		time.Sleep(2 * time.Second) // protoactor throttles dead letters for a second
		for _, line := range k.deadLetters {
			t.Error(line)
		}
	})
}

// Play starts a fake actor at path, such as "control/registry". The fake records each message and passes it
// to receive, which may be nil.
func (k *Kit) Play(path string, receive func(ctx actor.Context)) {
	k.t.Helper()
	pid, err := k.system.Root.SpawnNamed(actor.PropsFromFunc(func(ctx actor.Context) {
		switch m := ctx.Message().(type) {
		case actor.SystemMessage, actor.AutoReceiveMessage:
		default:
			k.record(path, m)
			if receive != nil {
				receive(ctx)
			}
		}
	}, actor.WithDispatcher(dispatcher{k})), path)
	if err != nil {
		k.t.Fatalf("start the fake actor %s: %v", path, err)
	}
	k.fakes = append(k.fakes, pid)
	synctest.Wait()
}

// Start starts the actor and waits until all actors are idle.
func (k *Kit) Start() {
	k.t.Helper()
	if k.tree != nil {
		return
	}
	parent := func() actor.Actor {
		return actor.ReceiveFunc(func(ctx actor.Context) {
			switch m := ctx.Message().(type) {
			case *actor.Started:
				if _, err := supervise.Spawn(ctx, supervise.Leaf("actor", "under test", k.producer)); err != nil {
					panic(err)
				}
			case actor.SystemMessage, actor.AutoReceiveMessage:
			default:
				k.record("", m)
			}
		})
	}
	tree, err := supervise.Start(k.system,
		supervise.Group("test", supervise.OneForOne, supervise.Budget{},
			supervise.Leaf("parent", "scripted", parent)),
		supervise.Options{Log: k.Log(), Dispatcher: dispatcher{k}, Failed: k.failed, Fell: func(err error) { k.t.Errorf("escalated past the parent: %v", err) }})
	if err != nil {
		k.t.Fatal(err)
	}
	k.tree = tree
	synctest.Wait()
}

// Tell sends m to the actor and waits until all actors are idle.
func (k *Kit) Tell(m any) { k.t.Helper(); k.TellTo(Path, m) }

// TellTo sends m to the actor at path, a child of the one under test for instance.
func (k *Kit) TellTo(path string, m any) {
	k.t.Helper()
	k.Start()
	k.system.Root.Send(k.system.NewLocalPID(path), m)
	synctest.Wait()
}

// TellFrom is like Tell, with the fake actor at path as the sender.
func (k *Kit) TellFrom(path string, m any) {
	k.t.Helper()
	k.Start()
	k.system.Root.RequestWithCustomSender(k.PID(Path), m, k.PID(path))
	synctest.Wait()
}

// Ask sends the request m and returns the reply. The test fails if all actors become idle without one.
func (k *Kit) Ask(m any) any {
	k.t.Helper()
	k.Start()
	// Virtual time advances only when all actors are idle, so the shortest timeout is enough.
	f := k.system.Root.RequestFuture(k.PID(Path), m, time.Nanosecond)
	synctest.Wait()
	answer, err := f.Result()
	if err != nil {
		k.t.Fatalf("the actor did not reply to %T: %v", m, err)
	}
	return answer
}

// Advance lets d of virtual time pass.
func (k *Kit) Advance(d time.Duration) {
	k.t.Helper()
	k.Start()
	k.synchronize()
	time.Sleep(d)
	synctest.Wait()
}

// synchronize creates a happens-before edge between the test and the actors. The race detector sees none
// through a timer.
func (k *Kit) synchronize() {
	k.mu.Lock()
	defer k.mu.Unlock()
}

// dispatcher is like protoactor's default dispatcher, but synchronizes with the test.
type dispatcher struct{ kit *Kit }

// Schedule implements [actor.Dispatcher].
func (d dispatcher) Schedule(run func()) {
	go func() {
		d.kit.synchronize()
		run()
	}()
}

// Throughput implements [actor.Dispatcher].
func (dispatcher) Throughput() int { return 300 } // protoactor's default

// Crash makes the actor panic, as troupe actors restart does, and waits until
// its supervisor has restarted it.
func (k *Kit) Crash() { k.t.Helper(); k.CrashAt(Path) }

// CrashAt makes the actor at path panic.
func (k *Kit) CrashAt(path string) {
	k.t.Helper()
	k.Start()
	k.Expect(path)
	if err := k.tree.Fail(path); err != nil {
		k.t.Fatal(err)
	}
	synctest.Wait()
}

// Expect lets the actor at path panic once more without failing the test.
func (k *Kit) Expect(path string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.expected[path]++
}

// Heard returns what the parent was sent since the last call, one line each.
func (k *Kit) Heard() []string {
	var out []string
	for _, m := range k.Messages("") {
		out = append(out, fmt.Sprintf("%T%+v", m, m))
	}
	return out
}

// Messages returns what the fake actor at path has received since the last call. An empty path is the parent.
func (k *Kit) Messages(path string) []any {
	k.mu.Lock()
	defer k.mu.Unlock()
	out := k.received[path]
	delete(k.received, path)
	return out
}

// Actors lists the actor under test, its descendants and its ancestors.
func (k *Kit) Actors() []supervise.Status {
	k.t.Helper()
	k.Start()
	return k.tree.Actors()
}

// PID is the address of the actor at path.
func (k *Kit) PID(path string) *actor.PID { return k.system.NewLocalPID(path) }

// Root returns the context for sending messages from outside any actor.
func (k *Kit) Root() *actor.RootContext { return k.system.Root }

// Log logs to the test.
func (k *Kit) Log() *slog.Logger { return slog.New(slog.NewTextHandler(k.t.Output(), nil)) }

func (k *Kit) record(path string, m any) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.received[path] = append(k.received[path], m)
}

func (k *Kit) failed(s supervise.Status) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.expected[s.Path] > 0 {
		k.expected[s.Path]--
		return
	}
	k.t.Errorf("%s panicked at %s: %s\n%s", s.Path, s.LastMessage, s.LastFailure, s.LastStack)
}

// deadLetter records an undeliverable message. It ignores system messages, with which protoactor detects
// that an actor has stopped.
func (k *Kit) deadLetter(event any) {
	d, ok := event.(*actor.DeadLetterEvent)
	if !ok {
		return
	}
	switch d.Message.(type) {
	case actor.SystemMessage, actor.AutoReceiveMessage, actor.MailboxMessage:
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.deadLetters = append(k.deadLetters, fmt.Sprintf("dead letter: %T%+v to %s", d.Message, d.Message, d.PID.GetId()))
}
