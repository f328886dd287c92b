package journal

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
)

// A Record stores an encoded object and caches its decoded form. These tests check when that cache is dropped to save
// memory. mustApply (state_test.go) returns the state after changes such as set(key, value). Record.Object decodes the
// value unless it is cached.

// After decodedNewLimit later changes, a record keeps only a weak pointer to its pod. The test still references "held",
// so only "seen" is collected and decoded again.
func TestAnOldPodStaysDecodedWhileReferenced(t *testing.T) {
	decoded := map[string]int{}
	s := mustApply(t, NewState(func(key api.Key, _ []byte, _ uint64) (api.Object, error) {
		decoded[key.Name]++
		return &corev1.Pod{}, nil
	}), set(pod("held"), "1"), set(pod("seen"), "1"))
	read := func(name string) api.Object {
		r, _ := s.Get(pod(name))
		o, _ := r.Object()
		return o
	}
	held, _ := read("held"), read("seen")
	for i := range decodedNewLimit {
		s = mustApply(t, s, set(pod("busy"), fmt.Sprint(i)))
	}
	runtime.GC()
	if read("seen"); read("held") != held || decoded["seen"] != 2 {
		t.Errorf("decodes by pod: %v, want 1 for held and 2 for seen", decoded)
	}
}

// Tidy evicts the objects that were not read since its previous call.
func TestUnusedDecodedObjectsAreEvicted(t *testing.T) {
	decoded := map[string]int{}
	s := mustApply(t, NewState(func(key api.Key, _ []byte, _ uint64) (api.Object, error) {
		decoded[key.Name]++
		return &corev1.Pod{}, nil
	}), set(pod("busy"), "1"), set(pod("idle"), "1"))
	for _, names := range [][]string{{"busy", "idle"}, {"busy"}, {"busy", "idle"}} {
		for _, name := range names {
			r, _ := s.Get(pod(name))
			_, _ = r.Object()
		}
		s.Tidy("pods")
		runtime.GC()
	}
	if decoded["busy"] != 1 || decoded["idle"] != 2 {
		t.Errorf("decodes by pod: %v, want 1 for busy and 2 for idle", decoded)
	}
}

// The watch history keeps replaced versions decoded only up to decodedOldBytes.
func TestFewLargeOldObjectsStayDecoded(t *testing.T) {
	const versions, fitting = 20, 4
	s := NewState(decode)
	var records []*Record
	for range versions {
		s = mustApply(t, s, set(pod("large"), strings.Repeat("x", decodedOldBytes/fitting)))
		r, _ := s.Get(pod("large"))
		if _, err := r.Object(); err != nil {
			t.Fatal(err)
		}
		records = append(records, r)
	}
	for i, r := range records {
		laterVersions := versions - 1 - i
		if got, want := r.object != nil, laterVersions <= fitting; got != want {
			t.Errorf("version %d of %d: decoded is %t, want %t", i+1, versions, got, want)
		}
	}
}
