package main

import (
	"context"
	"slices"
	"testing"
)

// A measure is one named benchmark, and a figure is one line of the results table.

func TestAnInterruptedRunCleansUpAndKeepsOnlyCompletedFigures(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	cleanedUp := false
	b := &bench{}
	ok := b.run(ctx, []measure{
		{"completed", func(b *bench) { b.add(figure{what: "completed"}) }},
		{"interrupted", func(b *bench) {
			b.Cleanup(func() { cleanedUp = true })
			interrupt()
			b.add(figure{what: "interrupted"})
		}},
		{"later", func(*bench) { t.Error("a benchmark started after the interrupt") }},
	})
	if ok {
		t.Error("the interrupted run reported success")
	}
	if !cleanedUp {
		t.Error("the interrupted benchmark did not clean up")
	}
	if want := []figure{{what: "completed"}}; !slices.Equal(b.figures, want) {
		t.Errorf("figures = %v, want %v", b.figures, want)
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
