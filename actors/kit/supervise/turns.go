package supervise

import (
	"maps"
	"slices"

	"github.com/asynkron/protoactor-go/actor"
)

// Turn is one actor's handling of one message.
type Turn struct {
	Path    string
	Kind    string // the path, with * for dynamic names
	Message string // its name or type

	meter    *meter
	progress uint64
}

// Ended reports whether the actor has finished the message.
func (t Turn) Ended() bool { return t.meter.progress() != t.progress }

// Turns lists the messages that are being handled now, in all trees of system.
func Turns(system *actor.ActorSystem) (turns []Turn) {
	all := treesOf(system)
	all.mu.RLock()
	running := slices.Collect(maps.Values(all.byName))
	all.mu.RUnlock()
	for _, r := range running {
		r.mu.Lock()
		cells := slices.Collect(maps.Values(r.cells))
		r.mu.Unlock()
		for _, cell := range cells {
			if t, busy := cell.turn(); busy {
				turns = append(turns, t)
			}
		}
	}
	return turns
}

func (cell *actorCell) turn() (t Turn, busy bool) {
	cell.mu.Lock()
	box := cell.box
	cell.mu.Unlock()
	if box == nil {
		return Turn{}, false
	}
	m := &box.meter
	// The progress is read first, so that a message that ends meanwhile gives a Turn that has ended.
	t = Turn{Path: cell.path, Kind: cell.kind.path, meter: m, progress: m.progress()}
	if stats := m.handling.Load(); stats != nil {
		t.Message = stats.name
		return t, true
	}
	t.Message = "a lifecycle message"
	return t, m.systemMessages.Load()%2 == 1
}

// progress grows whenever the actor finishes a message.
func (m *meter) progress() uint64 { return m.handled.Load() + m.systemMessages.Load() }
