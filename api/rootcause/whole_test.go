package rootcause

import (
	"strings"
	"testing"
)

func TestWholeIsAnUnshortenedHeadline(t *testing.T) {
	if short := pod("a", crash("KeyError: 'DB'")); Whole(short) != Headline(short) {
		t.Errorf("got %q, want %q", Whole(short), Headline(short))
	}
	logged := "KeyError:" + strings.Repeat(" word", 35)
	if got, want := Whole(pod("a", crash(logged))), logged+" (container c has exited)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
