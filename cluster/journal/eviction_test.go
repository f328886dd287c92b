package journal

import (
	"runtime"
	"testing"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/must"
)

// The record "deleted" is only in the watch history.
func TestUnusedObjectsOfEveryKindAreFreed(t *testing.T) {
	for _, kind := range api.Kinds() {
		decodes := map[string]int{}
		s := NewState(func(key api.Key, _ []byte, _ uint64) (api.Object, error) {
			decodes[key.Name]++
			return kind.New(), nil
		})
		records := map[string]*Record{}
		for _, name := range []string{"held", "unused", "deleted"} {
			s = mustApply(t, s, set(kind.Key("a", name), "1"))
			records[name], _ = s.Get(kind.Key("a", name))
		}
		s = mustApply(t, s, del(kind.Key("a", "deleted")))
		read := func(name string) api.Object { return must.Get(records[name].Object())(t) }
		held := read("held")
		read("unused")
		read("deleted")

		s.TidyAll()
		s.TidyAll()
		runtime.GC()

		if read("held") != held {
			t.Errorf("%s: an object that a reader still holds was decoded again", kind.Resource)
		}
		for _, name := range []string{"unused", "deleted"} {
			read(name)
			if decodes[name] != 2 {
				t.Errorf("%s: the %s object was decoded %d times, want 2", kind.Resource, name, decodes[name])
			}
		}
	}
}
