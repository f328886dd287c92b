package mailbox

import (
	"fmt"
	"path"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/asynkron/protoactor-go/actor"
)

// Pending describes an outstanding timer or background call, for `troupe actors`.
type Pending struct {
	What  string    // its name; without one, a timer's message type or a call's source location
	Since time.Time // when it started
	Due   time.Time // when a timer fires; zero for a background call
}

// Flights lists an actor's outstanding timers and background calls. It is safe for concurrent use.
type Flights interface{ Pending() []Pending }

// Holder is an actor context with which a Work registers, so that the actor's status can list what is pending.
type Holder interface{ Hold(Flights) }

// register passes w to the context's Holder on first use.
func (w *work) register(ctx actor.Context) {
	if w.registered {
		return
	}
	w.registered = true
	if h, ok := ctx.(Holder); ok {
		h.Hold(w)
	}
}

// Pending implements [Flights].
func (w *work) Pending() []Pending {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := make([]Pending, 0, len(w.inFlight))
	for f := range w.inFlight {
		p := Pending{Since: f.since}
		if f.run == nil {
			p.What, p.Due = typeName(f.message), f.since.Add(f.wait)
		} else {
			p.What = f.callName()
		}
		out = append(out, p)
	}
	slices.SortFunc(out, func(a, b Pending) int {
		if c := a.Since.Compare(b.Since); c != 0 {
			return c
		}
		return strings.Compare(a.What, b.What)
	})
	return out
}

func (f *flight) callName() string {
	if f.name != "" {
		return f.name
	}
	return describeFunc(f.run)
}

// closureSuffix matches what the compiler appends to a function's name to name its closures.
var closureSuffix = regexp.MustCompile(`(\.func\d+|\.gowrap\d+|\.\d+|-range\d+)+$`)

func typeName(message any) string { return strings.TrimPrefix(Name(message), "*") }

// describeFunc returns "package.function (file:line)" for f. It uses the last part of the name, which is the
// enclosing function even after inlining. The line distinguishes closures in the same function.
func describeFunc(f any) string {
	function := runtime.FuncForPC(reflect.ValueOf(f).Pointer())
	name := function.Name()
	name = name[strings.LastIndexByte(name, '/')+1:] // without the directories of the import path
	name = closureSuffix.ReplaceAllString(name, "")
	pkg, _, _ := strings.Cut(name, ".")
	lastPart := name[strings.LastIndexByte(name, '.'):] // with its leading dot
	file, line := function.FileLine(function.Entry())
	return fmt.Sprintf("%s%s (%s:%d)", pkg, lastPart, path.Base(file), line)
}
