//go:build integration && long

package composediff

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/lab/harness"
)

// expectedObservations returns the lines of dir's docker.txt, with the known differences applied. It logs each of those.
func expectedObservations(t *testing.T, dir string) []string {
	t.Helper()
	recording, err := os.ReadFile(filepath.Join(dir, "docker.txt"))
	if err != nil {
		t.Fatal(err)
	}
	want := splitLines(string(recording))
	differences, err := os.ReadFile(filepath.Join(dir, "differences.txt"))
	if errors.Is(err, fs.ErrNotExist) {
		return want
	}
	if err != nil {
		t.Fatal(err)
	}
	for paragraph := range strings.SplitSeq(string(differences), "\n\n") {
		lines := splitLines(paragraph)
		reason, pairs := lines[0], lines[1:]
		if !strings.HasPrefix(reason, "fault: ") && !strings.HasPrefix(reason, "design: ") {
			t.Fatalf(`differences.txt: %q must start with "fault: " or "design: "`, reason)
		}
		if len(pairs) == 0 || len(pairs)%2 != 0 {
			t.Fatalf("differences.txt: pairs of lines must follow %q", reason)
		}
		for pair := range slices.Chunk(pairs, 2) {
			replaceObservation(t, want, pair[0], pair[1])
		}
		harness.Summarize(t, "known difference: %s: %s", filepath.Base(dir), reason)
	}
	return want
}

// replaceObservation applies a "-" line and its "+" line to observations.
func replaceObservation(t *testing.T, observations []string, removed, added string) {
	t.Helper()
	docker, hasMinus := strings.CutPrefix(removed, "- ")
	troupe, hasPlus := strings.CutPrefix(added, "+ ")
	if !hasMinus || !hasPlus {
		t.Fatalf(`differences.txt: %q must start with "- ", and %q with "+ "`, removed, added)
	}
	at := slices.Index(observations, docker)
	if at < 0 || slices.Contains(observations[at+1:], docker) {
		t.Fatalf("differences.txt: %q must occur once in docker.txt", docker)
	}
	observations[at] = troupe
}

func splitLines(text string) []string {
	return strings.Split(strings.TrimSuffix(text, "\n"), "\n")
}
