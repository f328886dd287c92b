package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The file imitates Kubernetes' official list of conformance tests, in which YAML can fold a long name. checkComplete
// compares it with the suite's tests, and ignores those without the tag [Conformance].
func TestAnOmittedConformanceTestIsAnError(t *testing.T) {
	file := filepath.Join(t.TempDir(), "conformance.yaml")
	list := "- testname: one\n  codename: '[sig-node] a\n    [Conformance]'\n- codename: '[sig-node] b [Conformance]'\n"
	if err := os.WriteFile(file, []byte(list), 0o600); err != nil {
		t.Fatal(err)
	}
	official, err := readOfficial(file)
	if err != nil {
		t.Fatal(err)
	}
	const a, b, c = "[sig-node] a [Conformance]", "[sig-node] b [Conformance]", "[sig-node] c [Conformance]"
	if err := checkComplete(official, []string{b, "[sig-node] beyond conformance", a}); err != nil {
		t.Errorf("with all tests: %v", err)
	}
	for want, names := range map[string][]string{
		"found 1 conformance tests, but Kubernetes lists 2:\n    missing: " + b: {a},
		"missing: " + b + "\n    not in the list: " + c:                         {a, c},
	} {
		if err := checkComplete(official, names); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with %q: got %v, want %q", names, err, want)
		}
	}
}
