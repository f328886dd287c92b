package e2e

import (
	"strconv"
	"strings"
	"testing"
)

// LogNumbers parses the log of "troupe-test count" and returns the number of each line.
func LogNumbers(t *testing.T, log string) []int {
	t.Helper()
	var out []int
	for line := range strings.Lines(log) {
		f := strings.Fields(line)
		if len(f) < 2 || f[0] != "line" {
			t.Fatalf("unexpected log line: %q", line)
		}
		n, err := strconv.Atoi(f[1])
		if err != nil {
			t.Fatalf("torn log line: %q", line)
		}
		out = append(out, n)
	}
	return out
}

// CheckConsecutive fails the test unless each number is one more than the previous one.
func CheckConsecutive(t *testing.T, what string, numbers []int) {
	t.Helper()
	for i := 1; i < len(numbers); i++ {
		if numbers[i] != numbers[i-1]+1 {
			t.Errorf("%s: line %d follows line %d", what, numbers[i], numbers[i-1])
		}
	}
}
