package main

import (
	"context"
	"slices"
	"strings"
	"testing"
)

// A measure is one named benchmark, and a figure is one line of the results table.

func TestAnInterruptedRunCleansUpAndKeepsOnlyCompletedFigures(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	cleanedUp := false
	var out strings.Builder
	b := &bench{}
	ok := b.run(ctx, []measure{
		{"completed", func(b *bench) { b.add(figure{what: "completed"}) }},
		{"interrupted", func(b *bench) {
			b.Cleanup(func() { cleanedUp = true })
			interrupt()
			b.add(figure{what: "interrupted"})
		}},
		{"later", func(*bench) { t.Error("a benchmark started after the interrupt") }},
	}, &out)
	if ok {
		t.Error("the interrupted run reported success")
	}
	if !cleanedUp {
		t.Error("the interrupted benchmark did not clean up")
	}
	if got := out.String(); !strings.Contains(got, "completed") || strings.Contains(got, "interrupted") {
		t.Errorf("the output should have only the completed benchmark's figure:\n%s", got)
	}
}

func TestFiguresArePrintedOnceBeforeTheNextBenchmarkStarts(t *testing.T) {
	var out strings.Builder
	var beforeSecond string
	(&bench{}).run(t.Context(), []measure{
		{"first", func(b *bench) { b.add(figure{what: "pod start"}) }},
		{"second", func(*bench) { beforeSecond = out.String() }},
	}, &out)
	if !strings.Contains(beforeSecond, "pod start") {
		t.Errorf("the output before the second benchmark lacks the first one's figure:\n%s", beforeSecond)
	}
	if n := strings.Count(out.String(), "pod start"); n != 1 {
		t.Errorf("the figure was printed %d times:\n%s", n, &out)
	}
}

// The flag -only selects the benchmark with exactly that name, or else all whose names contain it.
func TestSelectMeasures(t *testing.T) {
	all := []measure{{name: "endpoints"}, {name: "endpoint"}, {name: "pods"}}
	for only, want := range map[string][]string{
		"":         {"endpoints", "endpoint", "pods"},
		"end":      {"endpoints", "endpoint"},
		"endpoint": {"endpoint"},
		"typo":     nil,
	} {
		selected, err := selectMeasures(all, only)
		var got []string
		for _, m := range selected {
			got = append(got, m.name)
		}
		if !slices.Equal(got, want) || (err != nil) != (want == nil) {
			t.Errorf("-only %q selected %q with error %v, want %q", only, got, err, want)
		}
	}
}
