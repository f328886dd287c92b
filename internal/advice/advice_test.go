package advice

import (
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestQuotedWordsSurviveTheShell(t *testing.T) {
	const special = " \t\r\n;&|<>()`\"#!*?~{}\x1bä\u202e"
	alphabet := []rune(special + `$'\a7/`)
	random := rand.New(rand.NewPCG(1, 2))
	script := `printf '%s\0'`
	var want []string
	for range 500 {
		word := make([]rune, random.IntN(12))
		for i := range word {
			word[i] = alphabet[random.IntN(len(alphabet))]
		}
		quoted := QuoteUntrusted(string(word))
		if strings.ContainsAny(quoted, special) {
			t.Fatalf("QuoteUntrusted(%q) = %q, want no special character", string(word), quoted)
		}
		script += " " + quoted
		want = append(want, string(word))
	}
	out, err := exec.Command("bash", "-c", script).Output()
	if got := strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00"); err != nil || !slices.Equal(got, want) {
		t.Errorf("bash read %q (error: %v), want %q", got, err, want)
	}
}
