// Package sim is a deterministic simulator. It runs one or more agents in a single goroutine and in virtual time.
// A seed determines every ordering, delay and message loss, so a failure can be replayed from its seed.
//
// [World] provides time and randomness, a [Host] runs actors, and [Run] loops over seeds. The scenarios are in the
// test files: machine_test.go has a single node, cluster_test.go has five, and kernel_test.go has the smallest
// examples.
package sim

import (
	"encoding/binary"
	"fmt"
	"hash"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"os"
	"time"

	"github.com/google/uuid"
	"k8s.io/apimachinery/pkg/types"
)

// Beginning is the virtual time at which every world starts.
var Beginning = time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)

// StepsMax is the number of steps at which a scenario fails, to catch livelocks.
const StepsMax = 5_000_000

// World is a seeded scheduler for all events on its hosts. Use it only from the goroutine that created it.
type World struct {
	Wire  Wire          // the network between hosts
	Stall time.Duration // the upper bound of the rare long delay of a step or a background call

	seed    uint64
	rand    *rand.Rand
	now     time.Duration // since Beginning
	queue   queue
	age     uint64
	steps   int
	check   []func() error
	failure error // the first error from Failf or an invariant
	hosts   map[string]*Host
	cut     map[[2]string]bool

	blocking *blocking // nil unless AllowBlocking was called

	digest  hash.Hash64
	recent  []string
	verbose bool // also print the trace to standard error
}

// Wire configures the network faults between hosts.
type Wire struct {
	// Drop selects actors' messages to lose. Unlike [World.Cut], it does not affect Raft or feeds.
	Drop func(from, to string) bool

	Min, Max time.Duration // the range of latencies
	Loss     float64       // the fraction of messages dropped, from 0 to 1
	Double   float64       // the fraction duplicated
}

// New returns a world whose randomness derives from seed.
func New(seed uint64) *World {
	return &World{
		Wire: Wire{Min: 100 * time.Microsecond, Max: 20 * time.Millisecond, Loss: 0.02}, Stall: 15 * time.Second,
		seed: seed, rand: rand.New(rand.NewPCG(seed, 0x7472_6f75_7065)),
		hosts: map[string]*Host{}, cut: map[[2]string]bool{}, digest: fnv.New64a(),
	}
}

// Seed returns the seed passed to [New].
func (w *World) Seed() uint64 { return w.seed }

// Rand returns the world's only source of randomness, which fakes must use too.
func (w *World) Rand() *rand.Rand { return w.rand }

// Now returns the virtual time.
func (w *World) Now() time.Time { return Beginning.Add(w.now) }

// Steps returns the number of events that have run.
func (w *World) Steps() int { return w.steps }

// AfterFunc calls f after d, unless stop is called first. The timer survives host crashes; an agent's timers use
// [Host.Kernel] instead.
func (w *World) AfterFunc(d time.Duration, f func()) (stop func()) { return w.after(d, nil, f) }

// NewUID is a random UUID of version 4.
func (w *World) NewUID() types.UID {
	var u uuid.UUID
	binary.LittleEndian.PutUint64(u[:8], w.rand.Uint64())
	binary.LittleEndian.PutUint64(u[8:], w.rand.Uint64())
	u[6], u[8] = u[6]&0x0f|0x40, u[8]&0x3f|0x80
	return types.UID(u.String())
}

// Check calls invariant after every step. An error fails the scenario.
func (w *World) Check(invariant func() error) { w.check = append(w.check, invariant) }

// Note adds a line to the trace.
func (w *World) Note(format string, args ...any) { w.trace(fmt.Sprintf(format, args...)) }

// Digest returns a hash of the whole trace.
func (w *World) Digest() uint64 { return w.digest.Sum64() }

// Recent returns the last lines of the trace.
func (w *World) Recent() []string { return w.recent[max(0, len(w.recent)-recentMax):] }

const recentMax = 200

func (w *World) trace(line string) {
	line = fmt.Sprintf("%12s %s\n", w.now, line)
	_, _ = io.WriteString(w.digest, line) // writing to a hash cannot fail
	if w.verbose {
		_, _ = io.WriteString(os.Stderr, line)
	}
	if len(w.recent) >= 2*recentMax {
		w.recent = append(w.recent[:0], w.recent[recentMax:]...)
	}
	w.recent = append(w.recent, line)
}

// Failf fails and aborts the scenario. Actors and fakes may call it too.
func (w *World) Failf(format string, args ...any) {
	if w.failure == nil {
		w.failure = fmt.Errorf(format, args...)
	}
	panic(ended{})
}

// ended is what Failf panics with.
type ended struct{}

// Run lets d of virtual time pass.
func (w *World) Run(d time.Duration) { w.Until(d, func() bool { return false }) }

// Until runs the world until done returns true. It returns false if limit passes first.
func (w *World) Until(limit time.Duration, done func() bool) bool {
	for end := w.now + max(limit, 0); ; {
		if done() {
			return true
		}
		next := w.queue.peek()
		if next == nil || next.at > end {
			w.now = end
			return done()
		}
		w.queue.pop()
		if next.run == nil || next.life.over() || w.deferIfFrozen(next) {
			continue
		}
		w.now = next.at
		run := next.run
		next.run = nil
		if l := next.life; l == nil || !l.crashIfDue() {
			run()
		}
		if w.failure != nil {
			panic(ended{}) // an actor called Failf, and its supervisor recovered that panic
		}
		if w.steps++; w.steps >= StepsMax {
			w.Failf("%d steps and no rest", w.steps)
		}
		for _, invariant := range w.check {
			if err := invariant(); err != nil {
				w.Failf("%w", err)
			}
		}
	}
}

// Cut creates or heals a two-way partition between two hosts.
func (w *World) Cut(a, b string, cut bool) {
	w.CutOff(a, b, cut)
	w.CutOff(b, a, cut)
}

// CutOff creates or heals a one-way partition.
func (w *World) CutOff(from, to string, cut bool) {
	w.Note("cut %s→%s %t", from, to, cut)
	w.cut[[2]string{from, to}] = cut
}

// Joined reports whether messages from one host can reach another.
func (w *World) Joined(from, to string) bool { return !w.cut[[2]string{from, to}] }

// deferIfFrozen requeues an event of a frozen host for when it resumes, preserving the order of such events.
func (w *World) deferIfFrozen(e *event) bool {
	l := e.life
	if l == nil || l.frozen <= e.at {
		return false
	}
	l.deferred++
	e.at, e.tie = l.frozen, l.deferred
	w.queue.push(e)
	return true
}

// after schedules run. Unless l is nil, a crash of that process cancels it.
func (w *World) after(d time.Duration, l *life, run func()) (stop func()) {
	w.age++
	// Simultaneous events run in random order, so that no code can rely on their order.
	e := &event{at: w.now + max(d, 0), tie: w.rand.Uint32(), age: w.age, life: l, run: run}
	w.queue.push(e)
	return func() { e.run = nil }
}

// delay returns a random delay of at most usual. To expose races, the limit is rare in about 5% of the calls and
// extreme in 0.1%.
func (w *World) delay(usual, rare, extreme time.Duration) time.Duration {
	switch n := w.rand.IntN(1000); {
	case n == 0:
		return w.between(time.Microsecond, extreme)
	case n < 50:
		return w.between(time.Microsecond, rare)
	default:
		return w.between(time.Microsecond, usual)
	}
}

func (w *World) between(low, high time.Duration) time.Duration {
	if high <= low {
		return low
	}
	return low + time.Duration(w.rand.Int64N(int64(high-low)))
}
