package raftlog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/journal/suite"
	"github.com/troupe-sh/troupe/internal/must"
)

// The model treats each object as a register.
type (
	registerInput struct {
		key   int
		write string // empty: a read
	}
	registerOutput struct{ value string }
)

var registers = porcupine.Model{
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		byKey := make(map[int][]porcupine.Operation)
		for _, o := range history {
			key := o.Input.(registerInput).key
			byKey[key] = append(byKey[key], o)
		}
		var parts [][]porcupine.Operation
		for _, part := range byKey {
			parts = append(parts, part)
		}
		return parts
	},
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		in := input.(registerInput)
		if in.write != "" {
			return true, in.write
		}
		return output.(registerOutput).value == state, state
	},
	DescribeOperation: func(input, output any) string {
		in := input.(registerInput)
		if in.write != "" {
			return fmt.Sprintf("%d := %s", in.key, in.write)
		}
		return fmt.Sprintf("%d = %s", in.key, output.(registerOutput).value)
	},
}

// client reads and writes through random servers, and retries writes by command ID.
type client struct {
	c      *cluster
	id     int
	random *rand.Rand
	begun  time.Time

	history []porcupine.Operation
	unknown int // attempts with an unknown outcome
}

const clientKeys = 3

func (c *client) run(ctx context.Context) {
	for n := 0; ctx.Err() == nil; n++ {
		in := registerInput{key: c.random.IntN(clientKeys)}
		if c.random.IntN(2) == 0 {
			in.write = fmt.Sprintf("%d-%d", c.id, n)
		}
		o := porcupine.Operation{ClientId: c.id, Input: in, Call: int64(time.Since(c.begun)), Output: registerOutput{}}
		done := false
		for !done && ctx.Err() == nil {
			time.Sleep(time.Millisecond)
			s := c.c.all()[c.random.IntN(len(c.c.all()))]
			c.c.mu.Lock()
			try := &server{Journal: s.Journal, name: s.name}
			c.c.mu.Unlock()
			attempt, cancel := context.WithTimeout(ctx, 2*time.Second)
			if in.write != "" {
				done = c.write(attempt, try, in, fmt.Sprintf("%d.%d", c.id, n))
			} else if value, err := try.read(attempt, in.key); err == nil {
				o.Output = registerOutput{value}
				done = true
			}
			cancel()
		}
		o.Return = int64(time.Since(c.begun))
		if !done {
			if in.write == "" {
				return // an unfinished read constrains nothing
			}
			o.Return = int64(time.Hour) // it may still happen
		}
		c.history = append(c.history, o)
	}
}

// write makes one attempt. As in the registry, the actor that orders a cluster's writes, a command ID is executed only
// once. The journal refuses an entry unless its Epoch is the current leader's and its Base the latest sequence number.
func (c *client) write(ctx context.Context, s *server, in registerInput, id string) bool {
	now := s.announced()
	if !now.Leader {
		return false
	}
	for ctx.Err() == nil {
		state := s.Hub().Snapshot()
		if _, ok := state.Command(id); ok {
			// The command was applied here, so it is committed.
			return true
		}
		err := s.Journal.Propose(ctx, journal.Entry{
			Epoch: now.Epoch, Base: state.Seq(), Time: time.Now().UnixNano(),
			Changes:  []journal.Change{suite.Set(fmt.Sprint(in.key), in.write)},
			Commands: []journal.Command{{ID: id}},
		})
		switch {
		case err == nil:
			return true
		case errors.Is(err, journal.ErrRefused) && s.Hub().Snapshot().Epoch() == now.Epoch && s.Hub().Seq() != state.Seq():
			continue // another client was first
		case errors.Is(err, journal.ErrUnknownOutcome):
			c.unknown++
		}
		return false
	}
	return false
}

// read is a linearizable read: it waits until the server's replica (Hub) has reached the leader's read index.
func (s *server) read(ctx context.Context, key int) (string, error) {
	seq, err := s.ReadIndex(ctx)
	if err == nil {
		err = s.Hub().Reached(ctx, seq)
	}
	if err != nil {
		return "", err
	}
	r, ok := s.Hub().Get(suite.Pod(fmt.Sprint(key)))
	if !ok {
		return "", nil
	}
	return string(r.Value), nil
}

// Clients retry writes by command ID and read from any server, while servers are partitioned, paused,
// killed and deposed. The history must be linearizable.
func TestHistoriesAreLinearizable(t *testing.T) {
	t.Parallel()
	const seed = 1
	c := newCluster(t, func(o *Options) { o.SnapshotBytes = 50 << 10; o.Known = nil })
	c.start(3)
	begun := time.Now()
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	var clients []*client
	for id := range 6 {
		one := &client{c: c, id: id, random: rand.New(rand.NewPCG(seed, uint64(id))), begun: begun}
		clients = append(clients, one)
		running.Go(func() { one.run(ctx) })
	}
	random := rand.New(rand.NewPCG(seed, 1000))
	// The booleans of setLinksCut (cluster_test.go) cut the outbound and the inbound links. A fault lasts 0.3 to 1.5
	// seconds, so only some outlast the fixture's heartbeat timeout of one second.
	fault := func(victim *server, kind int) {
		pause := time.NewTimer(time.Duration(300+random.IntN(1200)) * time.Millisecond)
		defer pause.Stop()
		switch kind {
		case 0: // cut off, both ways
			c.setLinksCut(victim, true, true)
			<-pause.C
		case 1: // one way
			c.setLinksCut(victim, true, false)
			<-pause.C
		case 2:
			c.setLinksCut(victim, false, true)
			<-pause.C
		case 3:
			c.kill(victim)
			<-pause.C
			must.Succeed(t, c.open(victim, false))
		case 4:
			if err := victim.TransferLeadership(t.Context()); err != nil {
				t.Log(err)
			}
		}
		c.setLinksCut(victim, false, false)
	}
	for round := range 10 {
		victim := c.leader()
		if round%3 == 2 {
			victim = c.followers(victim)[random.IntN(2)]
		}
		fault(victim, round%5)
	}
	c.write("end", "x")
	stop()
	running.Wait()
	var history []porcupine.Operation
	unknown, reads := 0, 0
	for _, one := range clients {
		history = append(history, one.history...)
		unknown += one.unknown
	}
	for _, o := range history {
		if o.Input.(registerInput).write == "" {
			reads++
		}
	}
	t.Logf("%d operations, %d of them reads, %d attempts of unknown outcome", len(history), reads, unknown)
	if reads == 0 || reads == len(history) {
		t.Error("nothing was read, or nothing written")
	}
	if result := porcupine.CheckOperationsTimeout(registers, history, 5*time.Minute); result != porcupine.Ok {
		t.Errorf("the linearizability check returned %s, want Ok", result)
	}
	c.awaitConverged()
}
