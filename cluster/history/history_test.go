package history_test

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// The history is a server's on-disk record of changes to objects, which it reads from the journal (the datastore).
// Store.Take collects new changes, List returns them newest first, and Past returns the objects as of a time. A gap is
// a period whose changes are missing.

// world is a journal whose clock advances by a second per entry, with a record of every state.
type world struct {
	t      *testing.T
	hub    *journal.Hub
	now    time.Time
	states []moment
	store  *history.Store
	o      history.Options
}

// moment holds each ConfigMap's value at a time, by name.
type moment struct {
	at      time.Time
	objects map[string]string
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, hub: journal.NewHub(journal.NewState(api.Decode)), now: time.Now().Add(-time.Hour).Truncate(time.Second)}
	w.o = history.Options{
		Dir: t.TempDir(), Hub: func() *journal.Hub { return w.hub }, Log: slog.New(slog.DiscardHandler),
		Limits: history.Limits{Age: 7 * 24 * time.Hour, Bytes: 1 << 30},
	}
	w.open()
	return w
}

// open simulates a start of the agent.
func (w *world) open() {
	w.t.Helper()
	var err error
	if w.store, err = history.Open(w.o); err != nil {
		w.t.Fatal(err)
	}
}

func configMap(name, value string) api.Object {
	return &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, UID: "u"},
		Data:       map[string]string{"long": strings.Repeat(name, 100), "value": value},
	}
}

// set returns a change that stores o, or deletes it if gone is set.
func set(o api.Object, gone bool, author *command.Author) journal.Change {
	c := journal.Change{Key: api.KeyOf(o), Author: author}
	if !gone {
		value, err := api.Encode(o)
		if err != nil {
			panic(err)
		}
		c.Value = value
	}
	return c
}

// apply commits the changes as one journal entry, a second after the previous one.
func (w *world) apply(changes ...journal.Change) {
	w.t.Helper()
	s := w.hub.Snapshot()
	w.now = w.now.Add(time.Second)
	next, err := s.Apply(1, journal.Entry{Epoch: journal.Epoch{Incarnation: s.Incarnation(), Term: 1}, Base: s.Seq(), Time: w.now.UnixNano(), Changes: changes})
	if err != nil {
		w.t.Fatal(err)
	}
	w.publish(next)
}

func (w *world) publish(next *journal.State) {
	w.hub.Publish(next)
	m := moment{w.now, map[string]string{}}
	for r := range next.All() {
		if o, err := r.Object(); err != nil {
			w.t.Fatal(err)
		} else if c, ok := o.(*corev1.ConfigMap); ok {
			m.objects[c.Name] = c.Data["value"]
		}
	}
	w.states = append(w.states, m)
}

var configMaps = history.Select{Resource: "configmaps"}

// past returns the ConfigMaps' values at a time, according to the history.
func (w *world) past(at time.Time) (map[string]string, []history.Gap) {
	w.t.Helper()
	objects, gaps, err := w.store.Past(configMaps, at)
	if err != nil {
		w.t.Fatal(err)
	}
	all := map[string]string{}
	for _, o := range objects {
		decoded, err := api.Decode(o.Key, o.Value, o.Version)
		if err != nil {
			w.t.Fatal(err)
		}
		all[o.Key.Name] = decoded.(*corev1.ConfigMap).Data["value"]
	}
	return all, gaps
}

func (w *world) list(q history.Query) *history.List {
	w.t.Helper()
	if q.Limit == 0 {
		q.Limit = 1 << 20
	}
	l, err := w.store.List(q)
	if err != nil {
		w.t.Fatal(err)
	}
	return l
}

// Past returns each earlier state exactly, across random changes, restarts and crashes.
func TestPastMatchesEarlierStates(t *testing.T) {
	for seed := range uint64(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			w := newWorld(t)
			wantChanges := 0
			for range 300 {
				var changes []journal.Change
				for range 1 + r.IntN(3) {
					name := fmt.Sprint("c", r.IntN(12))
					changes = append(changes, set(configMap(name, fmt.Sprint(r.IntN(1000))), r.IntN(4) == 0, &command.Author{User: name}))
				}
				was := w.hub.Snapshot()
				w.apply(changes...)
				if happened, err := w.hub.Snapshot().Since(was.Seq()); err == nil {
					wantChanges += len(happened)
				}
				switch r.IntN(20) {
				case 0:
					w.open() // it was killed
				case 1:
					if err := w.store.Close(); err != nil {
						t.Fatal(err)
					}
					w.open()
				case 2, 3, 4, 5:
					w.store.Take()
				}
			}
			for range 20 {
				m := w.states[r.IntN(len(w.states))]
				got, gaps := w.past(m.at)
				if diff := cmp.Diff(m.objects, got); diff != "" || len(gaps) > 0 {
					t.Fatalf("at %s, with gaps %v: %s", m.at, gaps, diff)
				}
			}
			l := w.list(history.Query{Select: configMaps})
			if len(l.Changes) != wantChanges || l.More || len(l.Gaps) > 0 {
				t.Errorf("got %d changes, want %d; unexpected gaps: %v", len(l.Changes), wantChanges, l.Gaps)
			}
			for i, c := range l.Changes {
				if c.Author == nil || c.Author.User != c.Key.Name {
					t.Fatalf("%s was changed by %+v", c.Key, c.Author)
				}
				if i > 0 && c.Version >= l.Changes[i-1].Version {
					t.Fatalf("change %d is listed after %d", c.Version, l.Changes[i-1].Version)
				}
			}
		})
	}
}

func TestPagesHaveAllChangesOnce(t *testing.T) {
	w := newWorld(t)
	for i := range 50 {
		w.apply(set(configMap("a", fmt.Sprint(i)), false, nil))
		if i == 20 {
			w.store.Close()
			w.open()
		}
	}
	all := w.list(history.Query{Select: configMaps}).Changes
	var paged []*history.Change
	for before := uint64(0); ; {
		l := w.list(history.Query{Select: configMaps, Limit: 7, Before: before})
		paged = append(paged, l.Changes...)
		if !l.More {
			break
		}
		before = l.Changes[len(l.Changes)-1].Version
	}
	if diff := cmp.Diff(all, paged); diff != "" || len(all) != 50 {
		t.Error("want the same 50 changes with and without paging:", len(all), diff)
	}
}

// The journal is compacted while the agent is down. Past still returns what the surrounding changes imply, and
// reports the gap.
func TestAGapIsReported(t *testing.T) {
	w := newWorld(t)
	w.apply(set(configMap("changed", "1"), false, nil), set(configMap("stays", "1"), false, nil), set(configMap("deleted", "1"), false, nil))
	before := w.now
	w.apply(set(configMap("changed", "2"), false, nil))
	w.store.Close()
	w.apply(set(configMap("changed", "3"), false, nil), set(configMap("deleted", ""), true, nil), set(configMap("new", "3"), false, nil))
	w.hub.Publish(w.hub.Snapshot().WithoutPast())
	w.open()
	w.apply(set(configMap("changed", "4"), false, nil))
	w.apply(set(configMap("stays", "4"), false, nil))
	got, gaps := w.past(before)
	if diff := cmp.Diff(map[string]string{"changed": "1", "stays": "1", "deleted": "1"}, got); diff != "" || len(gaps) != 1 {
		t.Error("want one gap and the earlier objects:", gaps, diff)
	}
	l := w.list(history.Query{Select: configMaps})
	// The first change after the gap came three seconds later.
	if len(l.Gaps) != 1 || !l.Gaps[0].Since.Equal(before.Add(time.Second)) || !l.Gaps[0].Until.Equal(before.Add(3*time.Second)) {
		t.Errorf("got the gaps %+v, want one from 1 to 3 seconds after %s", l.Gaps, before)
	}
	if len(l.Changes) != 6 {
		t.Errorf("got %d changes, want the 6 outside the gap", len(l.Changes))
	}
}

// If the journal is compacted early or replaced while the agent runs, each object's missed changes are merged.
func TestMissedChangesAreMerged(t *testing.T) {
	w := newWorld(t)
	w.apply(set(configMap("a", "1"), false, nil), set(configMap("b", "1"), false, nil))
	w.store.Take()
	first := w.now
	w.apply(set(configMap("a", "2"), false, nil))
	w.apply(set(configMap("a", "3"), false, nil), set(configMap("b", ""), true, nil))
	w.publish(w.hub.Snapshot().Raised()) // as after a restore, which discards the watch history
	w.store.Take()
	w.apply(set(configMap("a", "4"), false, nil))
	for _, closed := range []bool{false, true} {
		if closed {
			w.store.Close()
			w.open()
		}
		l := w.list(history.Query{Select: configMaps})
		// Newest first: a=4, the merged changes of a and b (marked Several), and the two creations.
		if len(l.Changes) != 5 || !l.Changes[1].Several || !l.Changes[2].Several || l.Changes[3].Several || len(l.Gaps) != 1 {
			t.Errorf("%d changes, gaps %v; want one gap and 5 changes, of which the second and third are merged", len(l.Changes), l.Gaps)
		}
		got, gaps := w.past(first)
		if diff := cmp.Diff(map[string]string{"a": "1", "b": "1"}, got); diff != "" || len(gaps) != 1 {
			t.Error("want one gap and the earlier objects:", gaps, diff)
		}
	}
}

func TestSecretValuesAreNotStored(t *testing.T) {
	w := newWorld(t)
	secret := func(password, user string) journal.Change {
		return set(&corev1.Secret{
			ObjectMeta: metav1.ObjectMeta{
				Namespace: "default", Name: "s", UID: "u",
				Annotations: map[string]string{corev1.LastAppliedConfigAnnotation: `{"stringData":{"password":"` + password + `"}}`, "a": password},
			},
			Data: map[string][]byte{"password": []byte(password), "user": []byte(user)},
		}, false, nil)
	}
	const planted = "cGxhbnRlZC1zZWNyZXQ"
	w.apply(secret(planted+"1", planted+"u"))
	w.apply(secret(planted+"2", planted+"u"))
	for _, closed := range []bool{false, true} {
		if closed {
			w.store.Close()
			w.open()
		}
		l := w.list(history.Query{Select: history.Select{Resource: "secrets"}})
		fields, err := l.Changes[0].Fields()
		if err != nil {
			t.Fatal(err)
		}
		var paths []string
		for _, f := range fields {
			paths = append(paths, f.Path)
			if !f.Secret || strings.Contains(f.Old+f.New, planted) {
				t.Errorf("the field is not redacted: %+v", f)
			}
		}
		if want := []string{"data.password", "metadata.annotations.a"}; !slices.Equal(paths, want) {
			t.Errorf("changed %q, want %q", paths, want)
		}
		for _, c := range l.Changes {
			text, err := c.New.JSON()
			if err != nil || strings.Contains(string(text), planted) || !strings.Contains(string(text), `"user"`) {
				t.Errorf("got %s, %v; want the Secret's keys without values", text, err)
			}
		}
	}
	for _, name := range files(t, w.o.Dir) {
		if b, err := os.ReadFile(name); err != nil || strings.Contains(string(b), planted) {
			t.Errorf("%s has a Secret's value in plaintext, or is unreadable: %v", name, err)
		}
	}
}

func files(t *testing.T, dir string) []string {
	all, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil || len(all) == 0 {
		t.Fatalf("files %v, %v; want at least one file", all, err)
	}
	return all
}

// A truncated or corrupt file loses only the data after the damage, and does not prevent startup.
func TestADamagedFile(t *testing.T) {
	for seed := range uint64(30) {
		r := rand.New(rand.NewPCG(seed, 0))
		w := newWorld(t)
		for i := range 40 {
			w.apply(set(configMap(fmt.Sprint("c", i%5), fmt.Sprint(i)), false, nil))
			if i%10 == 9 {
				w.store.Close()
				w.open()
			}
		}
		all := files(t, w.o.Dir)
		victim := all[r.IntN(len(all))]
		b, err := os.ReadFile(victim)
		if err != nil {
			t.Fatal(err)
		}
		if at := r.IntN(len(b)); seed%2 == 0 {
			b = b[:at]
		} else {
			b[at] ^= 1 << r.IntN(8)
		}
		if err := os.WriteFile(victim, b, 0o600); err != nil {
			t.Fatal(err)
		}
		w.open()
		w.apply(set(configMap("last", "1"), false, nil))
		l := w.list(history.Query{Select: configMaps})
		// There were 41 changes: ten in each of four files, and the last one.
		if len(l.Changes) < 31 && len(l.Gaps) == 0 {
			t.Errorf("seed %d: %d changes and no gap; want a gap, or the loss of at most one file's 10 changes", seed, len(l.Changes))
		}
		var early *history.BeforeError
		for _, m := range w.states {
			objects, gaps, err := w.store.Past(configMaps, m.at)
			if errors.As(err, &early) {
				continue
			}
			if err != nil {
				t.Fatal(err)
			}
			if len(gaps) == 0 && len(objects) != len(m.objects) {
				t.Errorf("seed %d: %d objects at %s, there were %v", seed, len(objects), m.at, slices.Collect(maps.Keys(m.objects)))
			}
		}
	}
}

func TestOldestFilesArePrunedFirst(t *testing.T) {
	w := newWorld(t)
	w.o.Limits.Bytes = 300 << 10
	w.open()
	r := rand.New(rand.NewPCG(1, 1))
	for range 120 {
		noise := make([]byte, 20<<10)
		for i := range noise {
			noise[i] = byte('a' + r.IntN(26))
		}
		w.apply(set(configMap("a", string(noise)), false, nil))
		w.store.Take()
	}
	w.store.Close()
	total := int64(0)
	for _, name := range files(t, w.o.Dir) {
		info, err := os.Stat(name)
		if err != nil {
			t.Fatal(err)
		}
		total += info.Size()
	}
	l := w.list(history.Query{Select: configMaps})
	if total > w.o.Limits.Bytes || len(l.Changes) < 5 || len(l.Changes) == 120 || !l.Begins.After(w.states[0].at) {
		t.Errorf("%d bytes, %d changes, begins %s; want only the newest changes, within the size limit", total, len(l.Changes), l.Begins)
	}
	var early *history.BeforeError
	if _, _, err := w.store.Past(configMaps, w.states[0].at); !errors.As(err, &early) || !early.Begins.Equal(l.Begins) {
		t.Errorf("a time before the history begins: got %v, want a BeforeError", err)
	}
	if got, _ := w.past(w.now); got["a"] == "" {
		t.Error("the current object is missing")
	}
}

// On a full disk the store first deletes its older files. If that does not help, it drops the change and records a
// gap.
func TestADiskThatIsNearlyFull(t *testing.T) {
	w := newWorld(t)
	full := false
	w.o.Room = func() error {
		if full {
			return errors.New("full")
		}
		return nil
	}
	w.open()
	for i := range 5 {
		w.apply(set(configMap("a", fmt.Sprint(i)), false, nil))
		w.store.Close()
		w.open()
	}
	full = true
	w.apply(set(configMap("a", "lost"), false, nil))
	w.store.Take()
	if left := files(t, w.o.Dir); len(left) != 1 {
		t.Errorf("want one file, got %v", left)
	}
	full = false
	w.apply(set(configMap("a", "kept"), false, nil))
	w.store.Close()
	l := w.list(history.Query{Select: configMaps})
	// The newest of the five files has survived with its one change, and "kept" is the other.
	if len(l.Gaps) != 1 || len(l.Changes) != 2 {
		t.Errorf("%d changes, gaps %+v; want 2 changes and one gap", len(l.Changes), l.Gaps)
	}
}

// An unreadable Secret, as after the loss of its key, does not affect other objects.
func TestASecretThatCannotBeRead(t *testing.T) {
	w := newWorld(t)
	w.apply(set(configMap("a", "1"), false, nil))
	was := w.hub.Snapshot()
	key := api.Key{Resource: api.Secrets, Namespace: "default", Name: "s"}
	next, err := was.Apply(1, journal.Entry{
		Epoch: journal.Epoch{Incarnation: was.Incarnation(), Term: 1}, Base: was.Seq(), Time: w.now.UnixNano(),
		Changes: []journal.Change{{Key: key, Value: []byte("sealed by a key that is lost")}},
	})
	if err != nil {
		t.Fatal(err)
	}
	w.hub.Publish(next)
	for _, closed := range []bool{false, true} {
		if closed {
			w.store.Close()
			w.open()
		}
		l := w.list(history.Query{})
		if len(l.Changes) != 2 {
			t.Fatalf("got %d changes, want 2", len(l.Changes))
		}
		for _, c := range l.Changes {
			if _, err := c.New.UID(); err != nil {
				t.Errorf("read the UID of %s: %v", c.Key, err)
			}
			if text, err := c.New.JSON(); err != nil || !strings.Contains(string(text), c.Key.Name) {
				t.Errorf("%s: %s, %v; want JSON with the object's name", c.Key, text, err)
			}
		}
		if all, _, err := w.store.Past(history.Select{Resource: api.Secrets}, w.now); err != nil || len(all) != 1 {
			t.Errorf("%d Secrets in the past, %v; want 1", len(all), err)
		}
	}
}

// An unreadable file uses disk space too, so the retention period applies to it.
func TestAnUnreadableFileExpires(t *testing.T) {
	w := newWorld(t)
	unreadable := filepath.Join(w.o.Dir, "00000007.history")
	if err := os.WriteFile(unreadable, []byte("history of a newer agent, in another form"), 0o600); err != nil {
		t.Fatal(err)
	}
	w.open()
	w.apply(set(configMap("a", "1"), false, nil))
	w.store.Close()
	if _, err := os.Stat(unreadable); err != nil {
		t.Errorf("the file was deleted before it expired: %v", err)
	}
	// newWorld sets a retention period of 7 days.
	old := time.Now().Add(-8 * 24 * time.Hour)
	if err := os.Chtimes(unreadable, old, old); err != nil {
		t.Fatal(err)
	}
	w.open()
	w.store.Limit(w.o.Limits)
	if _, err := os.Stat(unreadable); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the expired file was not deleted: %v", err)
	}
}
