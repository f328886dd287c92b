package main

import (
	"bytes"
	"slices"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
)

func TestTheTableIsSound(t *testing.T) {
	var built, tags []string
	for _, i := range images {
		if i.base != "" && !slices.Contains(built, i.base) {
			t.Errorf("%s stands before its base %s", i.name, i.base)
		}
		built = append(built, i.name)
		for _, tag := range i.tags {
			if _, err := name.NewTag(tag); err != nil {
				t.Errorf("%s: %v", i.name, err)
			}
			if slices.Contains(tags, tag) {
				t.Errorf("%s: %s is another image too", i.name, tag)
			}
			tags = append(tags, tag)
		}
	}
}

func TestTheSameTreeIsTheSameLayer(t *testing.T) {
	tr := tree{
		"b/c":    {mode: 0o644, body: []byte("text")},
		"a":      {mode: 0o777, link: "b/c"},
		"b":      {mode: 0o700, dir: true},
		"x/y/z":  {mode: 0o755, body: []byte("#!")},
		"usr/lo": {mode: 0o755, dir: true},
	}
	first, err := tr.tar()
	if err != nil {
		t.Fatal(err)
	}
	for range 10 {
		again, err := tr.tar()
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(first, again) {
			t.Fatal("two archives of one tree differ")
		}
	}
}

func TestPathsMoveIntoUsr(t *testing.T) {
	for in, want := range map[string]string{
		"./bin/bash":                  "usr/bin/bash",
		"/lib/x86_64-linux-gnu/l.so":  "usr/lib/x86_64-linux-gnu/l.so",
		"./lib64/ld-linux.so.2":       "usr/lib64/ld-linux.so.2",
		"./usr/bin/env":               "usr/bin/env",
		"./bin/":                      "",
		"./":                          "",
		"./binary":                    "binary",
		"/lib/../etc/alternatives/vi": "etc/alternatives/vi",
	} {
		if got := inUsr(in); got != want {
			t.Errorf("%s: %q, want %q", in, got, want)
		}
	}
}

func TestAnImageIsRebuiltWhenItsInputsChange(t *testing.T) {
	base := image{name: "base", programs: map[string]string{"bin/a": "a"}}
	top := image{name: "top", base: "base", built: map[string]string{"bin/b": "b"}}
	keys := func(recipe byte, a, b string) (baseKey, topKey string) {
		builder := builder{recipe: [32]byte{recipe}, programs: map[string][]byte{"a": []byte(a), "b": []byte(b)}, keys: map[string]string{}}
		builder.keys["base"] = builder.key(base)
		return builder.keys["base"], builder.key(top)
	}
	baseBefore, topBefore := keys(1, "a", "b")
	for _, c := range []struct {
		change          string
		recipe          byte
		a, b            string
		newBase, newTop bool
	}{
		{"nothing", 1, "a", "b", false, false},
		{"the recipe", 2, "a", "b", true, true},
		{"the base's program", 1, "A", "b", true, true},
		{"the top's program", 1, "a", "B", false, true},
	} {
		baseKey, topKey := keys(c.recipe, c.a, c.b)
		if (baseKey != baseBefore) != c.newBase || (topKey != topBefore) != c.newTop {
			t.Errorf("%s changed: keys %s and %s, were %s and %s", c.change, baseKey, topKey, baseBefore, topBefore)
		}
	}
}
