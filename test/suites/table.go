package main

import (
	"cmp"
	"fmt"
	"os"
	"runtime"
	"strings"
	"time"
)

const (
	// fastCompiler makes the compiler and the linker about a sixth faster.
	fastCompiler = "GOGC=400"
	// slowestPackages wait for real timeouts. They start first, so that the others compile meanwhile.
	slowestPackages = "cluster/journal/raftlog apiserver test/component/sdk"
	// noRace: the race detector reports races inside hashicorp/raft, and "soak" runs the simulation with it.
	noRace = "cluster/journal/raftlog test/sim"
	// e2eFlags run more tests at a time than there are cores, because they mostly wait. Package lab limits the agents.
	e2eFlags = "-p 5 -parallel 4"
	coreList = "test/e2e/core.txt"

	programsDirUsage = "PROGRAMS_DIR=directory tests other programs"
)

// repetitiveTests repeat the code paths of other tests with many inputs, which is slow with the race detector.
// "unit" runs them without it, and "race-all" with it.
var repetitiveTests = []string{
	"TestTheNodeConvergesAfterRandomFaults", "TestTheAnswersAreThoseOfKubernetes", "TestSnapshotRoundTrip",
	"TestADamagedSnapshotIsFound", "TestFaultsBySeed", "TestPastMatchesEarlierStates", "TestUpdatesAddUpToTheWholeTable",
	"TestCostGrowsNoFasterThanInput", "TestPagesShowAnyText", "TestPagesDoNotDependOnAnotherNamespace", "TestNamespaceLimit",
	"TestStateBackupsRotatePerCluster", "TestANamespaceLeavesOthersAShareOfADomain",
	"TestRandomObjectsOfEveryKindMatchKubernetesEncoding", "TestIncrementalDecisionsEqualFullOnes",
}

// table declares every suite, in the order in which they run. A flag whose variable is unset is left out.
func table(v variables) suites {
	// These are the flags of package harness.
	focus, programs, seed := "-focus="+v.focus, "-programs="+v.programsDir, "-seed="+cmp.Or(v.seed, v.now)

	privileged := goTest{packages: cmp.Or(v.pkg, "runtime/ctrd ..."), except: "test/e2e/... test/component/member", tags: integration, taggedOnly: true, flags: "-p 4"}
	privilegedWithRace := privileged
	privilegedWithRace.results, privilegedWithRace.race, privilegedWithRace.flags = "race-integration", true, "-p 3"
	privilegedWithRace.except += " " + noRace

	addOns := command{"go", "run", isolated(), "./test/long/programs", focus}
	const conformanceTimeout, quickTimeout = 90 * time.Minute, 15 * time.Minute
	conformance := func(timeout time.Duration, flags ...string) command {
		return append(command{"go", "run", isolated(), "./test/compare/conformance", "-time=" + timeout.String()}, flags...)
	}
	benchmark := func(flags ...string) command { return append(command{"go", "test", "-run=^$"}, flags...) }

	return suites{
		{
			name: "test", purpose: "unit tests, a short simulation, and the core end-to-end tests",
			needs: "test-packages", parts: "build", includes: inTest,
		},
		{
			name: "gate", purpose: "what every change must pass; .ci/run calls it",
			parts: "test", includes: inGate,
		},
		{
			name: "test-all", purpose: "the gate and every long suite; continues after a failure",
			usage: "RESUME=1 skips what passed; ALL='stress kernel' selects parts",
			parts: cmp.Or(v.all, "gate"), includes: onlyIf(v.all == "", inTestAll), keepGoing: true,
		},

		{
			name: "unit", when: inTest, purpose: "unit tests and architecture rules; needs no root",
			// Many tests wait, so at least four of a package run at a time.
			steps: steps(goTest{packages: slowestPackages + " ...", except: "test/sim", flags: fmt.Sprint("-p 4 -parallel ", max(runtime.NumCPU(), 4))}),
		},
		{
			name: "sim-short", when: inTest, purpose: "10 seeds of the simulation",
			steps: steps(goTest{packages: "test/sim", args: []string{"-seeds=10", "-points=10"}}),
		},
		{
			name: "e2e-core", when: inTest, purpose: "the end-to-end tests in " + coreList,
			needs: "test-packages build images kubectl",
			steps: steps(goTest{list: coreList, tags: integration, flags: e2eFlags}),
		},

		{
			name: "check", when: inGate, purpose: "gofumpt, go vet, staticcheck and actionlint",
			steps: steps(command{"make", "--no-print-directory", "format", "vet", "staticcheck", "actionlint"}),
		},
		{
			name: "apidiff", when: inGate, purpose: "the Go packages sdk and messages against the previous release; needs git's history",
			env:   []string{fastCompiler},
			steps: steps(command{"test/architecture/apidiff/run"}),
		},
		{
			name: "flakes-recent", when: inGate, purpose: "the most recently changed unit tests, repeated for at most five minutes",
			doc: "test/suites/flakes/main.go", env: []string{fastCompiler},
			steps: steps(command{"go", "run", "./test/suites/flakes", "-recent", "5m", "./..."}),
		},
		{
			name: "sim", when: inGate, purpose: "200 seeds of simulated clusters with faults",
			usage: "SEEDS=n seeds starting at FROM=n, or one SEED=n with its trace; POINTS=n failure points",
			steps: steps(goTest{packages: "test/sim", uncached: true, args: simArgs(v)}),
		},
		{
			name: "integration", when: inGate, purpose: "privileged tests of single packages: nftables, cgroups, containerd, a browser",
			usage: "PKG=netproxy/nft selects one",
			needs: "test-packages build pebble firewalld nginx",
			steps: steps(privileged),
		},
		{
			name: "e2e-quick", when: inGate, purpose: "the end-to-end tests in test/e2e/quick.txt",
			needs: "test-packages build test-programs",
			steps: steps(goTest{list: "test/e2e/quick.txt", tags: integration, flags: e2eFlags}),
		},
		{
			name: "race", when: inGate, purpose: "unit tests with the race detector, for the packages that share memory between goroutines",
			needs: "gcc",
			steps: steps(goTest{
				packages: "apiserver test/component/sdk ...", concurrentOnly: true, except: noRace + " test/... examples/...",
				// With cgo, kustomize's Go plugins would need the slow external linker. Troupe's programs cannot load them.
				tags: "kustomize_disable_go_plugin_support", race: true, skip: repetitiveTests, flags: "-p 3",
			}),
		},
		{
			name: "e2e-consul", when: inGate, purpose: "node discovery and a five-node cluster on real Consul",
			needs: "test-packages build images kubectl consul",
			steps: steps(goTest{
				packages: "test/e2e/cluster test/component/member", files: "test/e2e/cluster/consul_test.go test/component/member/*", tags: integration, flags: e2eFlags,
			}),
		},

		{
			name: "e2e", when: inTestAll, purpose: "all end-to-end tests that are not long",
			usage: "PKG=network selects a package",
			doc:   "test/e2e/doc.go", needs: "test-packages build test-programs consul nfpm",
			steps: steps(goTest{packages: e2ePackages(v), tags: integration, flags: e2eFlags}),
		},
		{
			name: "race-all", when: inTestAll, purpose: "all unit and privileged tests with the race detector",
			needs: "test-packages build pebble firewalld nginx",
			steps: steps(goTest{results: "race-unit", packages: "...", except: noRace, race: true, flags: "-p 3"}, privilegedWithRace),
		},
		{
			name: "flakes", when: inTestAll, purpose: "the unit and core end-to-end tests, repeated in random order beside a busy process",
			usage: "RESUME=1 skips the packages that passed; PKG='dns/... test/e2e/pods' selects some",
			doc:   "test/suites/flakes/main.go", needs: onlyIf(flakesRunsE2E(v), "test-packages build images kubectl"), env: []string{fastCompiler},
			steps: steps(flakesCommand(v)),
		},
		{
			name: "soak", when: inTestAll, purpose: "2,000 new seeds of the simulation, every failure point, and 100 seeds with the race detector",
			steps: steps(
				command{"echo", "seeds start at " + v.now + "0000"},
				goTest{packages: "test/sim", uncached: true, args: []string{"-seeds=2000", "-from=" + v.now + "0000", "-points=0"}},
				goTest{results: "sim-race", packages: "test/sim", race: true, uncached: true, args: []string{"-seeds=100", "-points=10"}},
			),
		},
		{
			name: "churn", when: inTestAll, purpose: "20,000 short pods must leave a node's memory, descriptors and directories level",
			usage: "PODS=n; IDLE=duration; " + programsDirUsage,
			doc:   "test/long/churn/doc_test.go", needs: "test-packages build images", timeout: noTimeout,
			steps: steps(goTest{packages: "test/long/churn", dedicated: true, tags: long, verbose: true, args: []string{programs, "-pods=" + v.pods, "-idle=" + v.idle}}),
		},
		{
			name: "stress", when: inTestAll, purpose: "the long tests that no other suite runs; floods of objects, requests, logs and processes",
			needs: "test-packages build images dra-driver node-image kubectl consul pebble oauth2-proxy previous legacy previous-kubernetes earliest nfpm",
			steps: steps(
				goTest{results: "long", packages: "...", tags: long, taggedOnly: true, flags: "-p 3"},
				goTest{packages: "test/long/stress", dedicated: true, tags: integration, flags: "-parallel 3"},
			),
		},
		{
			name: "faults", when: inTestAll, purpose: "outages, partial failures, slow links, clones, and damage to every file of the data directory",
			usage: "FOCUS selects cases, such as 'power cut', links or links/home; CASES=n limits them; SEED=n",
			doc:   "test/e2e/faults/doc_test.go", needs: "test-packages build images consul previous", timeout: 3 * time.Hour,
			steps: steps(goTest{
				packages: "test/e2e/faults", dedicated: true, tags: long, pattern: faultsPattern(v), flags: "-parallel 3", args: []string{focus, seed, "-cases=" + v.cases},
			}),
		},
		{
			name: "guarantees", when: inTestAll, purpose: "docs/operate/guarantees.md for every pair of a feature and an event",
			usage: "FOCUS selects SHAPE/EVENT; SEED=n; " + programsDirUsage,
			doc:   "test/long/guarantees/doc.go", needs: "test-packages build images consul", timeout: 4 * time.Hour,
			steps: steps(goTest{packages: "test/long/guarantees", dedicated: true, tags: long, flags: "-parallel 3", args: []string{focus, seed, programs}}),
		},
		{
			name: "hangs", when: inTestAll, purpose: "docs/operate/self-healing.md: hung processes and calls, escalation, and what must be left alone",
			usage: "FOCUS selects ROW/NODES; AGENTS=n run at a time; " + programsDirUsage,
			doc:   "test/long/hangs/doc.go", needs: "test-packages build images consul stuck-actor", timeout: 2 * time.Hour,
			steps: steps(goTest{packages: "test/long/hangs", dedicated: true, tags: long, args: []string{focus, programs, "-agents=" + v.agents}}),
		},
		{
			name: "years", when: inTestAll, purpose: "eleven years of one cluster, with shifted clocks; needs amd64",
			usage: "FOCUS selects steps; " + programsDirUsage,
			doc:   "test/long/years/doc_test.go", needs: "test-packages build images pebble previous", timeout: 2 * time.Hour,
			steps: steps(goTest{packages: "test/long/years", dedicated: true, tags: long, verbose: true, args: []string{focus, programs}}),
		},
		{
			name: "backups", when: inTestAll, purpose: "400 days of backups and their maintenance, and what can go wrong meanwhile; needs amd64",
			doc: "test/long/backups/doc_test.go", needs: "test-packages build images previous", timeout: 3 * time.Hour,
			steps: steps(goTest{packages: "test/long/backups", dedicated: true, tags: long, verbose: true, flags: "-parallel 4"}),
		},
		{
			name: "reachability", when: inTestAll, purpose: "who can reach what in docs/security/model.md, also beside other software",
			usage: "FOCUS selects MODE/PROGRAM",
			doc:   "test/long/reachability/doc_test.go", needs: "test-packages build images kube-proxy", micromamba: true,
			steps: steps(goTest{packages: "test/long/reachability", dedicated: true, tags: long, flags: "-parallel 3", args: []string{focus}}),
		},
		{
			name: "twin", when: inTestAll, purpose: "the same pods on Troupe and on a real Kubernetes node: written cases and 200 new seeds",
			usage: "SEEDS=n seeds starting at FROM=n, or one SEED=n; " + programsDirUsage,
			doc:   "test/compare/twin/doc.go", needs: "test-packages build images kubectl kubernetes", micromamba: true, timeout: 2 * time.Hour,
			steps: steps(goTest{
				packages: "test/compare/twin", dedicated: true, tags: long, pattern: onlyIf(v.seed != "", "TestSeeds"), flags: "-parallel 20",
				args: []string{programs, "-seeds=" + cmp.Or(onlyIf(v.seed != "", "1"), v.seeds, "200"), "-from=" + cmp.Or(v.seed, v.from, v.now+"000")},
			}),
		},
		{
			name: "api-twin", when: inTestAll, purpose: "the same API requests to Troupe and to kube-apiserver",
			usage: "FOCUS selects paths; " + programsDirUsage,
			doc:   "test/compare/apitwin/doc.go", needs: "test-packages build kube-apiserver", timeout: 2 * time.Hour,
			steps: steps(goTest{packages: "test/compare/apitwin", dedicated: true, tags: long, flags: "-parallel 8", args: []string{focus, programs}}),
		},
		{
			name: "diagnosis", when: inTestAll, purpose: `"troupe why" on 40 real apps, broken or untidy`,
			usage: "FOCUS selects apps",
			needs: "test-packages build diagnosis-image",
			steps: steps(goTest{packages: "test/long/diagnosis", dedicated: true, tags: long, flags: "-parallel 14", args: []string{focus}}),
		},
		{
			name: "compose", when: inTestAll, purpose: `"troupe compose" against recordings of Docker Compose`,
			usage: "FOCUS selects projects",
			doc:   "test/compare/composediff/doc.go", needs: "test-packages build",
			steps: steps(goTest{packages: "test/compare/composediff", dedicated: true, tags: long, flags: "-parallel 6", args: []string{focus}}),
		},
		{
			name: "registries", when: inTestAll, purpose: "image pulls from docker-registry, compared with containerd's CRI",
			usage: programsDirUsage,
			doc:   "test/long/registries/doc_test.go", needs: "test-packages build images docker-registry",
			steps: steps(goTest{packages: "test/long/registries", dedicated: true, tags: long, flags: "-parallel 6", args: []string{programs}}),
		},
		{
			name: "containerd2", when: inTestAll, purpose: "the runtime tests against containerd 2.x instead of the installed containerd",
			needs: "test-packages containerd2-programs", env: []string{"PATH=" + absolute("bin/containerd2") + ":" + os.Getenv("PATH")},
			// env looks containerd up in the suite's PATH.
			steps: steps(command{"env", "containerd", "--version"}, goTest{packages: "runtime/ctrd", tags: integration}),
		},
		{
			name: "dist-check", when: inTestAll, purpose: `a release: its installation on hosts with systemd, arm64 under emulation, and "go install"`,
			needs: "test-packages images dist dist-check-packages", env: []string{"VERSION=" + cmp.Or(v.version, "0.0.1-check")},
			steps: steps(goTest{results: "dist", packages: "test/long/release test/e2e/install", tags: "integration,dist", pattern: "^TestDist", flags: "-p 1"}),
		},
		{
			name: "e2e-clients", when: inTestAll, purpose: "Helm 3 and 4, k9s, Spark, and the clients for Python and Node.js",
			doc: "test/long/clients/doc_test.go", needs: "test-packages build images clients client-libraries kubectl", micromamba: true,
			steps: steps(goTest{results: "clients", packages: "test/long/clients", dedicated: true, tags: integration}),
		},
		{
			name: "published", when: inTestAll, purpose: "published example manifests",
			doc: "test/results/manifests.md", needs: "test-packages build images", input: input{"PUBLISHED_MANIFESTS", v.publishedManifests},
			steps: steps(
				goTest{results: "published-api", packages: "apiserver test/lab/manifests", pattern: "Published"},
				goTest{packages: "test/e2e/manifests", tags: "integration,published", pattern: "Published"},
			),
		},
		{
			name: "addons", when: inTestAll, purpose: `Prometheus with Troupe's alerts and dashboard, then "make programs"`,
			needs: "test-packages build images consul alerts addon-programs", micromamba: true,
			steps: steps(goTest{packages: "test/long/addons", dedicated: true, tags: integration}, addOns),
		},
		{
			name: "gateway-api", when: inTestAll, purpose: "the Gateway API conformance suite",
			usage: "FOCUS selects tests",
			needs: "test-packages build gateway-api-suite",
			steps: steps(goTest{packages: "test/compare/gatewayapi", dedicated: true, tags: integration, args: []string{focus}}),
		},
		{
			name: "conformance", when: inTestAll, purpose: "Kubernetes' conformance tests; rewrites test/results/conformance.md",
			usage: "FOCUS or LABELS='…' selects tests",
			needs: "test-packages build consul conformance-suite", timeout: conformanceTimeout,
			steps: steps(conformance(conformanceTimeout, "-others=1", "-labels="+cmp.Or(v.labels, "Conformance"), focus, "-page=test/results/conformance.md")),
		},
		{
			name: "specs", when: inTestAll, purpose: "Kubernetes' tests beyond conformance; rewrites test/results/e2e.md",
			usage: "FOCUS selects tests",
			needs: "test-packages build consul conformance-suite", timeout: conformanceTimeout,
			steps: steps(conformance(conformanceTimeout, "-more", focus, "-page=test/results/e2e.md")),
		},
		{
			name: "dual-stack", when: inTestAll, purpose: "Kubernetes' dual-stack tests; rewrites test/results/dual-stack.md",
			usage: "FOCUS selects tests",
			needs: "test-packages build consul conformance-suite", timeout: conformanceTimeout,
			steps: steps(conformance(conformanceTimeout, "-dual-stack", focus, "-page=test/results/dual-stack.md")),
		},
		{
			name: "storage", when: inTestAll, purpose: "Kubernetes' storage tests with the CSI hostpath driver; rewrites test/results/storage.md",
			usage: "FOCUS selects tests",
			doc:   "test/results/storage.md", needs: "test-packages build consul conformance-suite csi-images", input: input{"CSI", v.csi}, timeout: conformanceTimeout,
			steps: steps(conformance(conformanceTimeout, "-storage", focus, "-page=test/results/storage.md")),
		},
		{
			name: "kernel", when: inTestAll, purpose: "the deb, the demo, the container image, Cilium, tests and an arm64 node on Debian 13 in QEMU",
			usage: "PART, PKG, RUN and FOCUS select some",
			doc:   "test/long/kernel/README.md", needs: kernelNeeds(v),
			steps: steps(command{"test/long/kernel/run"}),
		},

		{
			name: "programs", when: onRequest, purpose: "well-known add-ons, such as Flux and Argo CD",
			usage: "FOCUS selects LAYOUT/ADD-ON",
			// Without micromamba, test/long/programs fails only if FOCUS selects an add-on that needs it.
			doc: "test/long/programs/README.md", needs: "test-packages build images consul addon-programs", micromamba: v.focus == "",
			steps: steps(addOns),
		},
		{
			name: "conformance-quick", when: onRequest, purpose: "about a hundred short tests from conformance and specs",
			usage: "WIREGUARD=1 runs them on two nodes in a mesh, and FLANNEL=1 on three with Flannel",
			needs: "test-packages build consul conformance-suite" + onlyIf(v.flannel != "", " flannel"), timeout: quickTimeout,
			steps: steps(conformance(quickTimeout, strings.Fields("-quick"+onlyIf(v.wireGuard != "", " -others=1 -wireguard")+onlyIf(v.flannel != "", " -others=2 -flannel"))...)),
		},
		{
			name: "bench", when: onRequest, purpose: "the benchmarks, with baselines such as plain containerd, rsync and Kubernetes",
			doc: "docs/internals/performance.md", needs: "build images node-image consul kubernetes timelapse bench-programs", micromamba: true,
			steps: steps(
				command{"go", "run", "./test/bench"},
				benchmark("-tags=integration", isolated(), "./netproxy/nft", "-bench=.", "-benchtime=2s"),
				benchmark("./cluster/feed", "-bench=FanOut"),
				benchmark("-tags=integration", isolated(), "./test/component/member", "-bench=.", "-benchtime=20x"),
				benchmark("./actors/control/scheduler", "-bench=.", "-benchtime=5x"),
			),
		},
	}
}

func steps(s ...step) []step { return s }

// onlyIf returns value if the condition holds, and otherwise "".
func onlyIf[T ~string](condition bool, value T) T {
	if condition {
		return value
	}
	return ""
}
