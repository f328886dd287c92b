package identity

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"reflect"
	"sync"
	"sync/atomic"

	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/internal/checkedjson"
)

// State is what a node stores to detect that its data directory was moved or cloned. A [Claim] binds a
// node's identity to one address; Own is the claim of this copy of the directory.
type State struct {
	Own    Claim  `json:"own"`
	Claims Claims `json:"claims,omitempty"` // a worker node knows only those for its own identity
	// Hardware is the [Start.Hardware] with which this copy last ran. Earlier releases drop it.
	Hardware string `json:"hardware,omitempty"`

	CatchUp    bool `json:"catchUp,omitempty"`    // the server must catch up before it votes; set until the journal has recorded that
	AwaitLease bool `json:"awaitLease,omitempty"` // the previous holder's lease may not have expired yet
	Recovered  bool `json:"recovered,omitempty"`  // the next start needs no other server's confirmation
	// Outdated says how other servers have shown that this server's journal must be rebuilt.
	Outdated string `json:"outdated,omitempty"`
}

// Holder returns the latest known claim for the identity of this node, whose ID is machine.
func (s State) Holder(machine string) Claim { return Latest(s.Own, s.Claims[machine]) }

// Superseded reports whether another copy is known to have claimed this node's identity.
func (s State) Superseded(machine string) bool { return s.Holder(machine) != s.Own }

// File stores a [State]. Readers never wait for the disk.
type File struct {
	path    string
	writing sync.Mutex
	state   atomic.Pointer[State]
}

// Open reads the file at path. A damaged file counts as missing, because the servers have
// the claims too.
func Open(path string, log *slog.Logger) *File {
	f, state := &File{path: path}, State{}
	text, err := os.ReadFile(path)
	if err == nil {
		err = checkedjson.Unmarshal(text, &state)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		state = State{}
		log.Warn("ignoring the saved address claims", "file", path, "error", err)
	}
	f.state.Store(&state)
	return f
}

// State returns the stored state.
func (f *File) State() State { return *f.state.Load() }

// Update applies change, and stores the result durably if it differs.
func (f *File) Update(change func(*State)) error {
	f.writing.Lock()
	defer f.writing.Unlock()
	next := f.State()
	change(&next)
	if reflect.DeepEqual(next, f.State()) {
		return nil
	}
	text, err := checkedjson.Marshal(next)
	if err == nil {
		err = atomicfile.WriteSync(f.path, text, 0o600)
	}
	if err == nil {
		f.state.Store(&next)
	}
	return err
}

// Record stores the claims that supersede the known ones, and reports whether there were any.
func (f *File) Record(claims Claims) (changed bool, err error) {
	for machine, claim := range claims {
		if claim.Supersedes(f.State().Claims[machine]) {
			return true, f.Update(func(s *State) { s.Claims = s.Claims.Merge(claims) })
		}
	}
	return false, nil
}
