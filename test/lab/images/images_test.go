package main

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"

	"github.com/troupe-sh/troupe/test/lab/repo"
)

// This program builds the tests' container images. images lists their recipes, and a tree maps the paths of a layer to
// its files.

func TestRecipesAreOrderedAndTagsAreUnique(t *testing.T) {
	var built, tags []string
	for _, i := range images {
		if i.base != "" && !slices.Contains(built, i.base) {
			t.Errorf("%s is listed before its base %s", i.name, i.base)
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

// Test images are built from the host's Debian packages, and versioned names differ between releases.
func TestNoRecipeNamesAVersionedPackage(t *testing.T) {
	versioned := regexp.MustCompile(`-\d|\d\.\d|^lib.*\d`)
	for _, i := range slices.Concat(images, conformance(""), wellKnown(""), packagedAddOns(""), hostpathDriver(""), gatewayAPI("")) {
		for _, p := range i.packages {
			if !isPattern(p) && versioned.MatchString(p) {
				t.Errorf("%s names %s, which other releases lack: use a metapackage and a pattern", i.name, p)
			}
		}
	}
}

// example-redis is based on redis and that on debian, and example-guestbook on guestbook and that on busybox. The
// result is in the order of the recipes.
func TestSelectingImages(t *testing.T) {
	selected, err := withBases(images, []string{"example-redis", "example-guestbook"})
	var names []string
	for _, i := range selected {
		names = append(names, i.name)
	}
	if want := "busybox debian redis guestbook example-redis example-guestbook"; err != nil || strings.Join(names, " ") != want {
		t.Errorf("selected %v, %v; want %s", names, err, want)
	}
	if _, err := withBases(images, []string{"rediss"}); err == nil {
		t.Error("an unknown name was accepted")
	}
}

func TestALinkPatternMustMatchOnePath(t *testing.T) {
	files := tree{"a/17": {}, "a/17/bin": {}, "b/1": {}, "b/2": {}}
	for target, want := range map[string]string{"/a/*": "/a/17", "../plain": "../plain", "/b/*": "", "/c/*": ""} {
		if got, err := files.resolve(target); got != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v; want %q", target, got, err, want)
		}
	}
}

// Most test images are stand-ins with the names of real images. A user who loaded one would shadow the real image.
func TestExamplesUseImagesWithNamesOfTheirOwn(t *testing.T) {
	files, _ := filepath.Glob(repo.Path("examples/*/*.*"))
	for _, name := range []string{"Makefile", "deploy/demo", "README.md", "docs/start/quickstart.md", "docs/start/three-servers.md", "docs/start/tutorial.md"} {
		files = append(files, repo.Path(name))
	}
	var tags []string
	for _, i := range images {
		if strings.HasPrefix(i.name, "example-") {
			tags = append(tags, i.tags...)
		}
	}
	checked := 0
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, archive := range regexp.MustCompile(`bin/images/\S+\.tar`).FindAllString(string(text), -1) {
			if !strings.HasPrefix(archive, "bin/images/example-") {
				t.Errorf("%s loads %s, which has the names of real images", file, archive)
			}
		}
		for _, m := range regexp.MustCompile(`image: (\S+)`).FindAllStringSubmatch(string(text), -1) {
			if checked++; filepath.Ext(file) == ".yaml" && !slices.Contains(tags, m[1]) {
				t.Errorf("%s uses %s, which is not one of %v", file, m[1], tags)
			}
		}
	}
	if checked == 0 {
		t.Error("found no example manifests")
	}
}

func TestLayersAreReproducible(t *testing.T) {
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

// Images have Debian's merged-/usr layout, in which /bin and /lib are links. An empty result drops the entry.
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

// An image's cache key must cover the recipe, its programs and its base image.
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
