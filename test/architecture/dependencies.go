package architecture

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// The rules in this file keep test binaries small. Go links a test binary, and runs it again,
// whenever any package in it changes.

// assemblies import every actor.
var assemblies = []string{Module + "/actors", Module + "/agent"}

// assemblyUsers are the only packages whose code or tests can depend on assemblies. Each entry
// adds a large test binary that every change to an actor invalidates.
var assemblyUsers = []string{
	"actors", "actors/control/controltest", "actors/node/nodetest",
	"agent", "agent/builtin", "agent/credentials", "agent/daemon", "agent/manifestcheck", "agent/member", "agent/nodehost", "agent/replica", "agent/serving", "agent/singlenode",
	"apiserver", "apiserver/apiservertest", "cluster/join",
	"cmd/troupe", "cmd/trouped", "examples/controller",
	"test/bench", "test/e2e/security", "test/lab/hollow", "test/component/member", "test/component/sdk", "test/sim",
}

// wholeAgent finds the other packages that depend on assemblies.
func wholeAgent(s Source) (violations []string) {
	graph := s.importGraph()
	for _, p := range s.packages {
		if slices.Contains(assemblyUsers, p.dir) {
			continue
		}
		if chain := graph.chain(p.files, func(target string) bool { return slices.Contains(assemblies, target) }); chain != "" {
			violations = append(violations, fmt.Sprintf("%s links every actor (%s): move the test to the directory of controltest, nodetest or apiservertest", p.dir, chain))
		}
	}
	return violations
}

// publicPackages are imported by other modules, whose "go mod tidy" also downloads the
// dependencies of these packages' tests.
var publicPackages = []string{Module + "/sdk", Module + "/messages"}

// publicTests finds tests of publicPackages that import the rest of the module.
func publicTests(s Source) (violations []string) {
	for _, p := range s.packages {
		for _, f := range p.files {
			if !f.test || !within(Module+"/"+p.dir, publicPackages...) {
				continue
			}
			for _, target := range importsOf([]*file{f}) {
				if within(target, Module) && !within(target, publicPackages...) {
					violations = append(violations, fmt.Sprintf("%s imports %s: move the test to test/component/sdk", f.path, target))
				}
			}
		}
	}
	return violations
}

// dashboardUsers are the only packages whose code or tests can depend on the dashboard.
// The tests of apiserver check the authorization of every route.
var dashboardUsers = []string{"apiserver", "apiserver/dashboard", "cmd/troupe", "cmd/trouped", "agent/daemon"}

// dashboardImports finds the other packages that depend on the dashboard.
func dashboardImports(s Source) (violations []string) {
	graph := s.importGraph()
	for _, p := range s.packages {
		if slices.Contains(dashboardUsers, p.dir) {
			continue
		}
		if chain := graph.chain(p.files, func(target string) bool { return target == Module+"/apiserver/dashboard" }); chain != "" {
			violations = append(violations, fmt.Sprintf("%s links the dashboard (%s): import apiserver/dashboard/sources instead", p.dir, chain))
		}
	}
	return violations
}

// kubernetesLibraries is the code of Kubernetes' components, as opposed to its API types.
var kubernetesLibraries = []string{"k8s.io/kubernetes", "k8s.io/apiserver", "k8s.io/client-go/kubernetes", "k8s.io/client-go/informers"}

// serverLibraries import most of Kubernetes' API server, including CEL and the etcd client.
var serverLibraries = []string{
	"k8s.io/kubernetes/pkg/registry", "k8s.io/kube-aggregator/pkg/registry", "k8s.io/apiextensions-apiserver/pkg/registry",
	"k8s.io/apiserver/pkg/registry", "k8s.io/apiserver/pkg/server", "k8s.io/apiserver/pkg/storage",
}

// dependencyLimits lists the libraries that widely imported or race-tested packages must not
// depend on. As in the go command, "/..." includes subdirectories.
var dependencyLimits = []struct {
	packages  []string
	tests     bool // the limit also applies to the packages' tests
	forbidden []string
	except    string
}{
	{
		packages:  []string{"api", "api/command", "api/persistent", "api/quantity"},
		forbidden: slices.Concat(kubernetesLibraries, serverLibraries),
	},
	{
		packages:  []string{"actors/between/...", "cluster/journal/...", "dns/...", "netproxy/..."},
		tests:     true,
		forbidden: slices.Concat(kubernetesLibraries, serverLibraries),
	},
	{
		packages:  []string{"actors/kit/...", "cluster/feed"},
		tests:     true,
		forbidden: slices.Concat(kubernetesLibraries, serverLibraries),
		except:    "k8s.io/kubernetes/pkg/api/v1/pod", // small; finds the Secrets that a node's feed includes
	},
	{
		packages:  []string{"runtime/...", "test/e2e", "test/lab"},
		tests:     true,
		forbidden: serverLibraries,
	},
	{
		packages:  []string{"api/kubescheme", "cmd/troupe"},
		forbidden: serverLibraries,
	},
}

// heavyLibraries finds violations of dependencyLimits.
func heavyLibraries(s Source) (violations []string) {
	graph := s.importGraph()
	for _, limit := range dependencyLimits {
		for _, p := range s.packages {
			if !slices.ContainsFunc(limit.packages, p.matches) {
				continue
			}
			files := p.code()
			if limit.tests {
				files = p.files
			}
			if chain := graph.chain(files, func(target string) bool { return target != limit.except && within(target, limit.forbidden...) }); chain != "" {
				violations = append(violations, fmt.Sprintf("%s depends on a large library (%s): move the code that needs it to another package", p.dir, chain))
			}
		}
	}
	return violations
}

func (p *pkg) matches(pattern string) bool {
	dir, recursive := strings.CutSuffix(pattern, "/...")
	return p.dir == dir || recursive && p.under(dir)
}

// importGraph maps the import path of each of the module's packages to the imports of its
// non-test files, under any build tag. It does not contain the imports of other modules.
type importGraph map[string][]string

func (s Source) importGraph() importGraph {
	graph := importGraph{}
	for _, p := range s.packages {
		graph[Module+"/"+p.dir] = importsOf(p.code())
	}
	return graph
}

func importsOf(files []*file) []string {
	targets := map[string]bool{}
	for _, f := range files {
		for _, i := range f.ast.Imports {
			targets[strings.Trim(i.Path.Value, `"`)] = true
		}
	}
	return slices.Sorted(maps.Keys(targets))
}

// chain describes a shortest chain of imports from files to a matching package. It returns ""
// if there is none.
func (g importGraph) chain(files []*file, match func(target string) bool) string {
	chains := map[string]string{}
	var queue []string
	enqueue := func(from string, targets []string) {
		for _, target := range targets {
			if chains[target] == "" {
				chains[target] = from + " -> " + strings.TrimPrefix(target, Module+"/")
				queue = append(queue, target)
			}
		}
	}
	for _, f := range files {
		enqueue(f.path, importsOf([]*file{f}))
	}
	for ; len(queue) > 0; queue = queue[1:] {
		target := queue[0]
		if match(target) {
			return chains[target]
		}
		enqueue(chains[target], g[target])
	}
	return ""
}
