package guarantees

import "testing"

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
