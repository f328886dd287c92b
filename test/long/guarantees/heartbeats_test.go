package guarantees

import "testing"

// Each container of a pod that must never run twice keeps appending its own ID to one file. If an ID returns after
// another has appeared, two containers ran at the same time.
func TestHeartbeatsShowOverlappingContainers(t *testing.T) {
	for heartbeats, want := range map[string]bool{
		"":                false,
		"a\na\nb\nb\nc\n": false,
		"a\nb\na\n":       true,
		"a\nb\nc\nc\nb\n": true,
		"a\nab\na":        false, // the last line is still being written
	} {
		if got := overlap(parseRuns(heartbeats)); got != want {
			t.Errorf("overlap in %q is %t, want %t", heartbeats, got, want)
		}
	}
}
