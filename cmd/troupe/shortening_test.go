//go:build !race

// With the race detector, masking secrets in this much text can take longer than the time limit of "why".

package main

import "testing"

// An output of at most 60,000 bytes cannot contain the whole text of 100,000.
func TestLongOddTextIsShortened(t *testing.T) {
	t.Parallel()
	checkOddOutputs(t, 1, 100_000)
}
