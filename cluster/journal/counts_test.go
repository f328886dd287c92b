package journal

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// Count and Size are maintained incrementally. After each random entry, Count must match a list, and Size must be a
// close upper bound of a snapshot without watch history.
func TestCountsAndSizeFollowTheObjects(t *testing.T) {
	random, s := rand.New(rand.NewPCG(1, 2)), NewState(decode)
	randomText := func(most int) string { return strings.Repeat("x", random.IntN(most)) }
	for round := range 300 {
		// Command results count towards Size and expire after CommandAge, which here is ten rounds. The extra arguments
		// of set are index terms.
		e := Entry{Epoch: Epoch{1, 1}, Base: s.Seq(), Time: int64(round) * int64(CommandAge) / 10, Commands: []Command{{ID: fmt.Sprint(round), Result: []byte(randomText(500))}}}
		for range random.IntN(4) {
			c := set(pod(fmt.Sprint(random.IntN(6))), randomText(20_000), "a"+randomText(200), "b")
			if random.IntN(2) == 0 {
				c = del(c.Key)
			}
			e.Changes = append(e.Changes, c)
		}
		next, err := s.Apply(1, e)
		if err != nil {
			t.Fatal(err)
		}
		var saved bytes.Buffer
		if err := next.WithoutPast().Encode(&saved); err != nil {
			t.Fatal(err)
		}
		size := int64(saved.Len())
		read, err := DecodeState(&saved, decode)
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range []*State{s, next, read} {
			if got, want := s.Count(pods), len(s.List(pods, "")); got != want || s.Any(pods) != (want > 0) {
				t.Fatalf("round %d: %d pods are counted, of %d", round, got, want)
			}
		}
		// Size adds frameOverhead for each object and command. There are fewer than 20: six pods and about ten
		// commands.
		if got := next.Size(); got < size || got > size+20*frameOverhead || got != read.Size() {
			t.Fatalf("round %d: the size is %d, and %d when it is read again; the snapshot has %d", round, got, read.Size(), size)
		}
		s = next
	}
}
