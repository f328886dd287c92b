package main

import (
	"go/types"
	"os"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"
)

// load returns the stable packages of a module that has one file in each of the given directories.
func load(t *testing.T, sources map[string]string) map[string]*types.Package {
	t.Helper()
	files := fstest.MapFS{"go.mod": {Data: []byte("module " + module + "\ngo 1.26\n")}}
	for dir, source := range sources {
		files[dir+"/source.go"] = &fstest.MapFile{Data: []byte(source)}
	}
	root := t.TempDir()
	if err := os.CopyFS(root, files); err != nil {
		t.Fatal(err)
	}
	packages, err := stablePackages(root)
	if err != nil {
		t.Fatal(err)
	}
	return packages
}

func TestOnlyIncompatibleChangesOfStablePackagesAreReported(t *testing.T) {
	before := load(t, map[string]string{
		"sdk":                 `package sdk; import _ "` + module + `/api"; func Changed() {}; func Removed() {}; func private() {}; type Port interface{}`,
		"messages":            "package messages; type AgentClient interface{ Removed() }",
		"messages/volumedata": "package volumedata; func F() {}",
		"api":                 "package api; func F() {}",
	})
	after := load(t, map[string]string{
		"sdk":      "package sdk; func Changed(int) {}; func Added() {}; type Port interface{ Close() }",
		"messages": "package messages; type AgentClient interface{ Added() }",
	})
	want := []string{
		"messages: AgentClient.Removed: removed",
		"messages/volumedata: package removed",
		"sdk: Changed: changed from func() to func(int)",
		"sdk: Port.Close: added",
		"sdk: Removed: removed",
	}
	if diff := cmp.Diff(want, incompatibleChanges(before, after)); diff != "" {
		t.Errorf("changes (-want +got):\n%s", diff)
	}
}
