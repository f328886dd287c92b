package main

import (
	"fmt"
	"os"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"
	"sigs.k8s.io/yaml"
)

// readOfficial returns the test names in conformance.yaml, Kubernetes' own list of conformance tests.
func readOfficial(file string) (sets.Set[string], error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("read Kubernetes' list of conformance tests (\"make conformance-suite\" provides it): %w", err)
	}
	var tests []struct{ Codename string }
	if err := yaml.Unmarshal(data, &tests); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	names := sets.New[string]()
	for _, t := range tests {
		names.Insert(t.Codename)
	}
	return names, nil
}

// checkComplete returns an error unless the conformance tests among names are exactly the official ones.
func checkComplete(official sets.Set[string], names []string) error {
	found := sets.New[string]()
	for _, name := range names {
		if strings.Contains(name, "[Conformance]") {
			found.Insert(name)
		}
	}
	if found.Equal(official) {
		return nil
	}
	var b strings.Builder
	for _, name := range sets.List(official.Difference(found)) {
		b.WriteString("\n    missing: " + name)
	}
	for _, name := range sets.List(found.Difference(official)) {
		b.WriteString("\n    not in the list: " + name)
	}
	return fmt.Errorf("found %d conformance tests, but Kubernetes lists %d:%s", found.Len(), official.Len(), &b)
}
