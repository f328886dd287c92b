package shorten

import "testing"

// A limit of zero or less means no limit.
func TestRunesCountsEllipsis(t *testing.T) {
	for limit, want := range map[int]string{-1: "größe", 0: "größe", 1: "…", 4: "grö…", 5: "größe", 6: "größe"} {
		if got := Runes("größe", limit); got != want {
			t.Errorf("limit %d: got %q, want %q", limit, got, want)
		}
	}
}

// "ö" takes two bytes, so a limit of 2 splits it. The invalid byte \xff is always dropped.
func TestBytesReturnsValidUTF8(t *testing.T) {
	for limit, want := range map[int]string{0: "", 2: "a", 3: "aö", 4: "aö", 9: "aöb"} {
		if got := Bytes("aö\xffb", limit); got != want {
			t.Errorf("limit %d: got %q, want %q", limit, got, want)
		}
	}
}
