//go:build linux

package node

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
)

func logOf(text string) agentLog {
	return agentLog{name: "LOG", tail: func() []string { return lastLines([]byte(text)) }}
}

func TestAFailedStartBeginsWithItsCause(t *testing.T) {
	failure := errors.New("did not start")
	for log, want := range map[string]string{
		"":                       "did not start; see LOG",
		"panic: boom\n":          "did not start\nthe last lines of LOG:\npanic: boom",
		"trouped: wrong token\n": "wrong token\ndid not start; see LOG",
		"trouped: earlier\ntime=1 a\ntrouped: damaged\nTo repair it:\n    mv a b\ntime=2 b\n": "damaged\nTo repair it:\n    mv a b\ndid not start\nthe last lines of LOG:\ntrouped: earlier\ntime=1 a\ntime=2 b",
	} {
		if err := logOf(log).explain(failure); err.Error() != want || !errors.Is(err, failure) {
			t.Errorf("log %q: got %q, want %q", log, err, want)
		}
	}
}

func TestProgressQuotesTheLastWarning(t *testing.T) {
	var text strings.Builder
	log := slog.New(slog.NewTextHandler(&text, nil)).With("node", "n2")
	expect := func(want string) {
		t.Helper()
		log.Info("starting", "error", "none")
		if got := logOf(text.String()).describeStart(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	expect("the agent to start")
	log.Warn("slow")
	expect("the agent to start; its last warning: slow")
	log.Warn("cannot join yet", "error", errors.New("dial \"a\": refused\ndial b: timeout"), "attempt", 2)
	expect(`the agent to start; its last warning: cannot join yet: dial "a": refused; dial b: timeout`)
}
