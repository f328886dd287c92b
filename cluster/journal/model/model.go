// Package model implements the journal in memory, for the simulation and for actor
// tests. It has one member, uses no disk and no goroutines, and injects faults on
// demand or from a seed. It uses the same encodings as the on-disk journal.
package model

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/cluster/journal"
)

// Options configures a Journal.
type Options struct {
	Decode journal.Decoder
	// After schedules f after d of virtual time, never synchronously. If it is nil, only Elect restores a
	// lost leadership.
	After func(d time.Duration, f func())
	// Seed and Faults determine which proposals fail.
	Seed   uint64
	Faults Faults
}

// Faults holds the probabilities, from 0 to 1, that a proposal fails.
type Faults struct {
	// Lose is for losing leadership with the entry in flight. Each [Fate] is then equally likely.
	Lose float64
	// NoRoom is for rejecting an entry as on a full disk, unless [journal.Entry.Vital] exempts it.
	NoRoom float64
	// Away is the longest time without a leader.
	Away time.Duration
}

// Fate is the actual outcome of a proposal that returned ErrUnknownOutcome.
type Fate uint8

// The possible outcomes.
const (
	Gone      Fate = iota // never written
	Committed             // written and applied
	Late                  // written, and applied when the next term begins
)

// Journal implements [journal.Journal].
type Journal struct {
	options Options

	mu           sync.Mutex
	random       *rand.Rand
	hub          *journal.Hub
	term         uint64
	isLeader     bool
	diskFull     bool
	closed       bool
	nextOutcome  *Fate          // set by Lose
	lateEntry    *journal.Entry // an entry with the fate Late, to be applied when the next term begins
	listeners    []func(journal.Leadership)
	holdReleased chan struct{} // blocks proposals until closed; nil outside Hold
	callbacks    []func()      // pending listener calls, in order
	notifying    bool
}

var _ journal.Journal = (*Journal)(nil)

// New returns an empty journal that is the leader in term 1.
func New(o Options) *Journal {
	return open(o, journal.NewState(o.Decode), 1, rand.New(rand.NewPCG(o.Seed, 0)))
}

func open(o Options, s *journal.State, term uint64, random *rand.Rand) *Journal {
	return &Journal{options: o, random: random, hub: journal.NewHub(s), term: term, isLeader: true}
}

// Reopen simulates an agent restart. It closes j and returns a journal with the durable state in a new
// hub, as the leader of the next term.
func (j *Journal) Reopen() (*Journal, error) {
	j.mu.Lock()
	if err := j.applyLate(); err != nil {
		j.mu.Unlock()
		return nil, err
	}
	j.isLeader = false
	j.closed = true
	j.listeners = nil
	var disk bytes.Buffer
	err := j.hub.Snapshot().Encode(&disk)
	term := j.term
	j.mu.Unlock()
	if err != nil {
		return nil, err
	}
	s, err := journal.DecodeState(&disk, j.options.Decode)
	if err != nil {
		return nil, err
	}
	return open(j.options, s, term+1, j.random), nil
}

// Hold blocks proposals until release is called. It is for tests whose actors run on goroutines; it
// would deadlock a simulation.
func (j *Journal) Hold() (release func()) {
	holdReleased := make(chan struct{})
	j.mu.Lock()
	j.holdReleased = holdReleased
	j.mu.Unlock()
	return func() {
		j.mu.Lock()
		j.holdReleased = nil
		j.mu.Unlock()
		close(holdReleased)
	}
}

// Propose implements [journal.Journal]. It blocks only during Hold.
func (j *Journal) Propose(ctx context.Context, e journal.Entry) error {
	j.mu.Lock()
	holdReleased := j.holdReleased
	j.mu.Unlock()
	if holdReleased != nil {
		select {
		case <-holdReleased:
		case <-ctx.Done():
			return ctx.Err() // not written
		}
	}
	j.mu.Lock()
	err := j.propose(e)
	j.mu.Unlock()
	j.runCallbacks()
	return err
}

func (j *Journal) propose(e journal.Entry) error {
	if !j.isLeader {
		return journal.ErrNotLeader
	}
	if (j.diskFull || j.chance(j.options.Faults.NoRoom)) && !e.Vital() {
		return fmt.Errorf("%w: free disk space, or delete objects", journal.ErrNoRoom)
	}
	// Encode and decode the entry, as the real log does.
	data, err := journal.EncodeEntry(e)
	if err != nil {
		return err
	}
	if e, err = journal.DecodeEntry(data); err != nil {
		return err
	}
	fate, lost := j.drawFault()
	if !lost {
		return j.apply(e)
	}
	switch fate {
	case Committed:
		err = j.apply(e)
	case Late:
		j.lateEntry = &e
	}
	if err != nil {
		return err
	}
	j.stepDown()
	return journal.ErrUnknownOutcome
}

// apply publishes the state after e. The hub's wake callbacks may read, but must not propose.
func (j *Journal) apply(e journal.Entry) error {
	s, err := j.hub.Snapshot().Apply(j.term, e)
	if err != nil {
		return err
	}
	j.hub.Publish(s)
	return nil
}

// drawFault returns the proposal's outcome and true if it is to lose leadership.
func (j *Journal) drawFault() (Fate, bool) {
	if next := j.nextOutcome; next != nil {
		j.nextOutcome = nil
		return *next, true
	}
	if !j.chance(j.options.Faults.Lose) {
		return 0, false
	}
	return Fate(j.random.IntN(3)), true // Gone, Committed or Late
}

func (j *Journal) chance(probability float64) bool {
	return probability > 0 && j.random.Float64() < probability
}

// Lose makes the next proposal lose leadership while it is in flight.
func (j *Journal) Lose(fate Fate) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.nextOutcome = &fate
}

// Depose makes the leader step down with no proposal in flight.
func (j *Journal) Depose() {
	j.mu.Lock()
	j.stepDown()
	j.mu.Unlock()
	j.runCallbacks()
}

func (j *Journal) stepDown() {
	if !j.isLeader {
		return
	}
	j.isLeader = false
	j.queueCallbacks()
	if j.options.After == nil {
		return
	}
	delay := time.Duration(0)
	if longest := j.options.Faults.Away; longest > 0 {
		delay = time.Duration(j.random.Int64N(int64(longest))) + 1
	}
	term := j.term
	j.options.After(delay, func() { j.elect(term) })
}

// Elect restores leadership in a higher term.
func (j *Journal) Elect() error {
	j.mu.Lock()
	term := j.term
	j.mu.Unlock()
	return j.elect(term)
}

// elect starts the term after the given one, unless that has already happened.
func (j *Journal) elect(term uint64) error {
	j.mu.Lock()
	if j.closed || j.isLeader || j.term != term {
		j.mu.Unlock()
		return nil
	}
	err := j.applyLate()
	j.term++
	j.isLeader = true
	j.queueCallbacks()
	j.mu.Unlock()
	j.runCallbacks()
	return err
}

func (j *Journal) applyLate() error {
	e := j.lateEntry
	if e == nil {
		return nil
	}
	j.lateEntry = nil
	return j.apply(*e)
}

// SetFull sets whether the simulated disk is full.
func (j *Journal) SetFull(full bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.diskFull = full
}

// SetFaults changes the failure probabilities.
func (j *Journal) SetFaults(f Faults) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.options.Faults = f
}

// Hub implements [journal.Journal].
func (j *Journal) Hub() *journal.Hub { return j.hub }

// Leadership implements [journal.Journal]. It calls f before returning, and later on the goroutine
// that changes leadership.
func (j *Journal) Leadership(f func(journal.Leadership)) {
	j.mu.Lock()
	if j.closed {
		j.mu.Unlock()
		return
	}
	j.listeners = append(j.listeners, f)
	current := j.leadership()
	j.callbacks = append(j.callbacks, func() { f(current) })
	j.mu.Unlock()
	j.runCallbacks()
}

func (j *Journal) leadership() journal.Leadership {
	if !j.isLeader {
		return journal.Leadership{}
	}
	return journal.Leadership{Leader: true, Epoch: journal.Epoch{
		Incarnation: j.hub.Snapshot().Incarnation(), Term: j.term,
	}}
}

func (j *Journal) queueCallbacks() {
	current := j.leadership()
	for _, f := range j.listeners {
		j.callbacks = append(j.callbacks, func() { f(current) })
	}
}

// runCallbacks runs the pending callbacks in order, outside the lock.
func (j *Journal) runCallbacks() {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.notifying {
		return // the call in progress runs these too
	}
	j.notifying = true
	for len(j.callbacks) > 0 {
		callback := j.callbacks[0]
		j.callbacks = j.callbacks[1:]
		j.mu.Unlock()
		callback()
		j.mu.Lock()
	}
	j.notifying = false
}

// Barrier implements [journal.Journal].
func (j *Journal) Barrier(ctx context.Context) error { return j.VerifyLeader(ctx) }

// VerifyLeader implements [journal.Journal].
func (j *Journal) VerifyLeader(context.Context) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if !j.isLeader {
		return journal.ErrNotLeader
	}
	return nil
}

// ReadIndex implements [journal.Journal]. The only member's replica has every acknowledged write.
func (j *Journal) ReadIndex(ctx context.Context) (uint64, error) {
	if err := j.VerifyLeader(ctx); err != nil {
		return 0, err
	}
	return j.hub.Seq(), nil
}

// Close implements [journal.Journal].
func (j *Journal) Close() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.isLeader = false
	j.closed = true
	j.listeners = nil
	return nil
}
