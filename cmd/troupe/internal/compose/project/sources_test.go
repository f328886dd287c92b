package project_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
)

func TestLoadListsTheFilesThatItReads(t *testing.T) {
	dir := t.TempDir()
	for name, content := range map[string]string{
		"compose.yaml": `{include: [parts/db.yaml], secrets: {key: {file: key}},
services: {web: {extends: {file: base.yaml, service: web}, env_file: web.env, volumes: ["./web.conf:/web.conf"]}}}`,
		"compose.override.yaml": "services: {web: {init: true}}",
		"base.yaml":             "services: {web: {image: web}}",
		"parts/db.yaml":         "{include: [cache.yaml], services: {db: {image: db}}}",
		"parts/cache.yaml":      "services: {cache: {image: cache}}",
		".env":                  "", "parts/.env": "", "web.env": "", "key": "", "web.conf": "", "README": "",
	} {
		file := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(content), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(dir)
	p, err := project.Load(t.Context(), project.Options{Name: "shop"})
	if err != nil {
		t.Fatal(err)
	}
	expect := func(what string, files []string, want ...string) {
		var got []string
		for _, file := range files {
			name, _ := filepath.Rel(p.WorkingDir, file)
			got = append(got, filepath.ToSlash(name))
		}
		slices.Sort(got)
		if got = slices.Compact(got); !slices.Equal(got, want) {
			t.Errorf("the %s are %q, want %q", what, got, want)
		}
	}
	expect("sources", p.Sources, ".env", "base.yaml", "compose.override.yaml", "compose.yaml", "parts/cache.yaml", "parts/db.yaml")
	expect("inputs", p.Inputs, ".env", "key", "parts/.env", "web.env")
}
