package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// omissions are the DRA tests that "make specs" does not run. The first pattern that matches a test's name applies.
var omissions = []struct {
	specs *regexp.Regexp
	why   string
}{
	{draTests(`\[Feature:OffByDefault\]`), "The test needs a feature gate that is off by default in Kubernetes, and off in Troupe."},
	{draTests(`with v1beta[12] API`), "The test needs a beta API that is off by default in Kubernetes. Troupe serves only `resource.k8s.io/v1`."},
	{draTests(`\[FeatureGate:DRAExtendedResource\]`), "Troupe does not allocate devices for extended resources (`extendedResourceName`)."},
	{draTests(`\[FeatureGate:ResourceHealthStatus`), "Troupe does not report the health of devices in a pod's status."},
}

// draTests matches the DRA tests whose names contain pattern.
func draTests(pattern string) *regexp.Regexp {
	return regexp.MustCompile(`\[sig-node\] \[DRA\].*` + pattern)
}

// omittedPattern matches the names of all omissions.
func omittedPattern() string {
	var patterns []string
	for _, o := range omissions {
		patterns = append(patterns, o.specs.String())
	}
	return strings.Join(patterns, "|")
}

// omittedSection returns the part of the results page that lists the omissions among the tests in suite.
func omittedSection(suite []string) string {
	var rows []string
	for _, name := range suite {
		for _, o := range omissions {
			if o.specs.MatchString(name) {
				rows = append(rows, fmt.Sprintf("| `%s` | %s |\n", cell(name), o.why))
				break
			}
		}
	}
	slices.Sort(rows)
	return fmt.Sprintf("\n## Omitted DRA tests\n\nThe run omits these %d tests.\n\n| Test | Reason |\n|---|---|\n%s", len(rows), strings.Join(rows, ""))
}
