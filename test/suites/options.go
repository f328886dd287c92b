package main

import (
	"cmp"
	"slices"
	"strings"
)

// The functions in this file are the entries of the table that depend on several variables.

func simArgs(v variables) []string {
	points := "-points=" + v.points
	if v.seed != "" {
		return []string{"-seed=" + v.seed, points}
	}
	return []string{"-seeds=" + cmp.Or(v.seeds, "200"), "-from=" + cmp.Or(v.from, "1"), points}
}

// e2ePackages returns the packages of "make e2e". Those that take longest start first.
// PKG can also name a package of test/long whose tests need only the tag "integration", such as "stress".
func e2ePackages(v variables) string {
	var packages []string
	for name := range strings.FieldsSeq(cmp.Or(v.pkg, "cluster storage install security workloads manifests images network ...")) {
		dir := "test/e2e/" + name
		if long := "test/long/" + name; !isDirectory(dir) && isDirectory(long) {
			dir = long
		}
		packages = append(packages, dir)
	}
	return strings.Join(packages, " ")
}

func flakesRunsE2E(v variables) bool { return v.pkg == "" || strings.Contains(v.pkg, "test/e2e/") }

func flakesCommand(v variables) command {
	c := command{"go", "run", "./test/suites/flakes"}
	if v.resume != "" {
		c = append(c, "-resume")
	}
	if flakesRunsE2E(v) {
		c = append(c, "-e2e", coreList)
	}
	return append(c, strings.Fields(prefixEach("./", cmp.Or(v.pkg, slowestPackages+" ...")))...)
}

// faultsPattern limits "make faults" to the tests that have cases, if FOCUS or CASES selects some.
func faultsPattern(v variables) string {
	onlyLinks := v.focus == "links" || (strings.HasPrefix(v.focus, "links/") && !strings.Contains(v.focus, "|"))
	switch {
	case onlyLinks: // TestEveryFault would start its clusters only to learn that it has no such case
		return "TestLinks"
	case v.focus != "":
		return "TestEveryFault|TestLinks"
	case v.cases != "":
		return "TestEveryFault"
	}
	return ""
}

// kernelNeeds returns what the parts of test/long/kernel/run need.
func kernelNeeds(v variables) string {
	parts := strings.Fields(v.part)
	runs := func(part string) bool { return len(parts) == 0 || slices.Contains(parts, part) }
	onlyARM64 := slices.Equal(parts, []string{"arm64"})
	return "build nfpm" +
		onlyIf(!onlyARM64, " amd64-guest-packages node-image pebble kubectl") +
		onlyIf(runs("watchdog"), " legacy") +
		onlyIf(runs("memory"), " previous") +
		onlyIf(runs("cilium"), " cilium") +
		onlyIf(runs("arm64"), " arm64-guest-packages")
}

func prefixEach(prefix, words string) string {
	return prefix + strings.Join(strings.Fields(words), " "+prefix)
}
