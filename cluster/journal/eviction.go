package journal

import (
	"reflect"
	"unsafe"
	"weak"

	"github.com/troupe-sh/troupe/api"
)

// TidyAll evicts the decoded objects that were not accessed since the previous call, including the
// replaced and deleted objects in the watch history.
func (s *State) TidyAll() {
	for r := range s.All() {
		r.evictIfIdle()
	}
	for history := range s.histories.all {
		for i := range history.changes.length {
			if old := history.changes.at(i).Old; old != nil {
				old.evictIfIdle()
			}
		}
	}
}

// Tidy is [State.TidyAll] for the current objects of one resource.
func (s *State) Tidy(resource string) {
	for r := range open(s.objects).values(resource + keySep) {
		r.evictIfIdle()
	}
}

func (r *Record) evictIfIdle() {
	r.mu.Lock()
	idle := !r.accessed && r.object != nil
	r.accessed = false
	r.mu.Unlock()
	if idle {
		r.evictDecoded()
	}
}

// evictDecoded stops keeping the decoded object alive. While a reader holds the object, other readers
// still share it, so eviction never leads to a second copy.
func (r *Record) evictDecoded() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.object != nil {
		r.remnant = newWeakObject(r.object)
		r.object = nil
	}
}

// cachedObject returns the decoded object if it is still in memory, or nil. The caller holds r.mu.
func (r *Record) cachedObject() api.Object {
	if evicted, ok := r.remnant.(weakObject); ok && r.object == nil {
		return evicted.value()
	}
	return r.object
}

// weakObject is a weak pointer to an object of any kind. A [weak.Pointer] needs its type at compile time,
// so weakObject points to the first byte of the object's struct, and remembers the type.
type weakObject struct {
	structType reflect.Type
	start      weak.Pointer[byte]
}

func newWeakObject(object api.Object) weakObject {
	pointer := reflect.ValueOf(object)
	return weakObject{structType: pointer.Type().Elem(), start: weak.Make((*byte)(pointer.UnsafePointer()))}
}

// value returns the object, or nil if it was garbage collected.
func (w weakObject) value() api.Object {
	start := w.start.Value()
	if start == nil {
		return nil
	}
	return reflect.NewAt(w.structType, unsafe.Pointer(start)).Interface().(api.Object)
}
