package view

import (
	"sync"

	"k8s.io/apimachinery/pkg/util/sets"
)

// Gap is a kind of fact that a request needed and did not get in time. It names no object, so every user can see it.
type Gap string

// The kinds of gaps.
const (
	GapLogs         Gap = "some logs"
	GapHistory      Gap = "the change history"
	GapMeasurements Gap = "some measurements"
	GapObjects      Gap = "the status of some objects"
)

type gapSet struct {
	mu    sync.Mutex
	kinds sets.Set[string]
}

func (v View) gapSet() *gapSet {
	type key struct{}
	return Once(v, key{}, func() *gapSet { return &gapSet{kinds: sets.New[string]()} })
}

// RecordGap marks the response to the request as incomplete.
func (v View) RecordGap(gap Gap) {
	s := v.gapSet()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.kinds.Insert(string(gap))
}

// Gaps returns the recorded gaps, sorted.
func (v View) Gaps() []string {
	s := v.gapSet()
	s.mu.Lock()
	defer s.mu.Unlock()
	return sets.List(s.kinds)
}
