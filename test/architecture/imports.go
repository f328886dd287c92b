package architecture

import (
	"fmt"
	"go/ast"
	"slices"
	"strings"
)

// layers lists the top-level directories from the lowest layer to the highest. A package may import from lower
// layers and from its own top-level directory.
var layers = [][]string{
	{"messages", "deploy"},
	{"internal"},
	{"api"},
	{"cluster", "runtime", "netproxy", "dns"},
	{"actors"},
	{"apiserver"},
	{"agent"},
	{"cmd", "test"},
}

func layerOf(dir string) (layer int, topDir string) {
	for i, topDirs := range layers {
		for _, r := range topDirs {
			if within(dir, r) {
				return i, r
			}
		}
	}
	return len(layers), ""
}

// adapters are only for commands, tests and the packages below agent. Other code uses their ports.
var adapters = []string{
	"cluster/journal/raftlog", "cluster/consul", "cluster/issuer", "cluster/webhook", "runtime/ctrd", "netproxy/arp", "netproxy/conflict", "netproxy/connlog", "netproxy/dnsredirect", "netproxy/firewall", "netproxy/healthcheck", "netproxy/ingress/peers", "netproxy/ingress/process", "netproxy/ingress/server", "netproxy/nfqueue", "netproxy/nft", "netproxy/podlink", "netproxy/route", "netproxy/wireguard", "dns/server",
}

// crossDirectoryPorts may be imported by adapters in another top-level directory of the same layer.
var crossDirectoryPorts = []string{"runtime/container"} // netproxy implements its host ports

// clients maps packages that must work outside the agent to the only packages of this module that they may import.
var clients = map[string][]string{
	"sdk":               {"sdk", "messages", "api/persistent", "api/podrestart", "api/rollouts", "internal/backoff", "internal/serverlist"},
	"api/podrestart":    {"api/podrestart"},
	"api/rollouts":      {"api/rollouts"},
	"api/persistent":    {"messages", "internal/advice", "internal/backupkey"},
	"messages":          {"messages"},
	"cmd/troupe":        {"cmd/internal", "cmd/troupe/internal", "agent/config", "agent/defaults", "agent/diskspace", "agent/doctor", "deploy", "internal", "sdk", "messages", "api"},
	"cmd/troupe-keeper": {"internal", "runtime/keeper"},

	"cmd/troupe-ingress":            {"netproxy/ingress/server", "internal/privileges"},
	"cmd/troupe-wireguard":          {"internal/privileges"},
	"cmd/containerd-shim-troupe-v2": {"runtime/shim"},
}

// checkLayers finds imports within the module that violate the layering.
func checkLayers(s Source) (violations []string) {
	for _, p := range s.packages {
		layer, topDir := layerOf(p.dir)
		for _, f := range p.code() {
			for _, i := range f.ast.Imports {
				dir, ok := moduleDir(strings.Trim(i.Path.Value, `"`))
				if !ok {
					continue
				}
				if why := forbidden(p, layer, topDir, dir); why != "" {
					violations = append(violations, fmt.Sprintf("%s: %s imports %s: %s", s.at(i), p.dir, dir, why))
				}
			}
		}
	}
	return violations
}

func forbidden(p *pkg, layer int, topDir, dir string) string {
	for client, allowed := range clients {
		if p.under(client) && !within(dir, allowed...) {
			return fmt.Sprintf("%s knows only %s", client, strings.Join(allowed, ", "))
		}
	}
	target, targetTopDir := layerOf(dir)
	imported := &pkg{dir: dir}
	implementsPort := within(p.dir, adapters...) && slices.Contains(crossDirectoryPorts, dir)
	mayUseAdapters := p.under("cmd") || strings.HasPrefix(p.dir, "agent/") || p.forTests()
	switch {
	case p.under("test"):
		return ""
	case imported.under("test"):
		return "test is for tests"
	case p.dir == "agent/manifestcheck" && dir == "cluster/journal/model":
		return "" // "troupe check" stores its objects in memory
	case imported.forTests() && !p.forTests():
		return "that is for tests"
	case imported.under("sdk") && !p.under("cmd", "examples", "sdk"):
		return "the SDK is for clients"
	case p.forTests() && (dir == "agent" || dir == "agent/builtin"):
		return "" // test helpers use the agent to assemble the actors under test
	case target > layer && !imported.under("sdk"):
		return "imports point down"
	case target == layer && targetTopDir != topDir && !implementsPort:
		return fmt.Sprintf("%s and %s do not know each other", topDir, targetTopDir)
	case within(dir, adapters...) && !mayUseAdapters && !sameAdapter(p.dir, dir):
		return "an adapter is only for commands and the packages below agent: use its port"
	case isKind(p.dir) && isKind(dir) && p.dir != dir:
		return "actor kinds meet in messages and api"
	case p.under(shared...) && isKind(dir) && !p.forTests():
		return "what kinds share knows none of them"
	case p.under(shared...) && dir == "actors" && !p.forTests():
		return "the tree is declared above"
	case isKind(p.dir) && dir == "actors":
		return "the tree is declared above"
	}
	return ""
}

func sameAdapter(a, b string) bool {
	return slices.ContainsFunc(adapters, func(d string) bool { return within(a, d) && within(b, d) })
}

// isKind reports whether dir is the package of an actor kind.
func isKind(dir string) bool {
	return within(dir, "actors") && dir != "actors" && !within(dir, shared...)
}

// restrictedLibraries lists third-party libraries and the packages that may import them. The first match applies,
// so longer paths come first.
var restrictedLibraries = []struct {
	library string
	known   []string
}{
	{"github.com/asynkron/protoactor-go/remote", []string{"actors/kit/supervise", "actors/kit/mailbox", "cluster"}},
	{"github.com/asynkron/protoactor-go/cluster", []string{"actors/kit/supervise", "actors/kit/mailbox", "cluster"}},
	{"github.com/asynkron/protoactor-go/scheduler", nil},
	{"github.com/asynkron/protoactor-go/router", nil},
	{"github.com/asynkron/protoactor-go/persistence", nil},
	{"github.com/asynkron/protoactor-go/stream", nil},
	{"github.com/asynkron/protoactor-go", []string{"actors", "cluster", "apiserver", "agent"}},
	{"github.com/kopia/kopia", []string{"runtime/disk/backup"}},
	{"k8s.io/kubernetes", []string{"agent/builtin", "api", "cluster/storage", "apiserver", "actors/control/guests", "actors/control/initial", "actors/control/persistentvolumes", "cluster/rights", "actors/control/scheduler", "actors/control/services", "actors/control/deployments", "actors/node/pods", "actors/node/podworker", "internal/deviceallocation", "runtime/credentialprovider", "runtime/ctrd", "runtime/pod", "runtime/probe", "runtime/volume", "runtime/stream"}},
	{"k8s.io/kubectl", []string{"cmd/troupe", "cmd/internal/english"}},
	{"github.com/hashicorp/raft", []string{"cluster/journal/raftlog", "cluster/membership"}},
	{"github.com/hashicorp/raft-boltdb", []string{"cluster/journal/raftlog"}},
	{"github.com/hashicorp/consul", []string{"cluster/consul"}},
	// "troupe down --purge" cleans up without an agent, and "troupe doctor" tests the agent's prerequisites.
	{"github.com/containerd/containerd", []string{"runtime", "cmd/internal/teardown", "agent/doctor"}},
	{"github.com/florianl/go-nfqueue", []string{"netproxy/nfqueue"}},
	{"github.com/google/nftables", []string{"netproxy", "agent/doctor"}},
	{"golang.zx2c4.com/wireguard", []string{"netproxy/wireguard", "cmd/troupe-wireguard", "test/bench"}},
	{"github.com/libdns", []string{"cluster/issuer"}},
	{"github.com/mholt/acmez", []string{"cluster/issuer"}},
	{"github.com/miekg/dns", []string{"dns", "cluster/issuer"}},
	{"github.com/vishvananda/netlink", []string{"runtime", "netproxy", "agent/doctor"}},
}

// checkLibraries enforces restrictedLibraries. Tests are exempt, except for libraries that no package may import.
func checkLibraries(s Source) (violations []string) {
	for _, p := range s.packages {
		for _, f := range p.files {
			for _, i := range f.ast.Imports {
				target := strings.Trim(i.Path.Value, `"`)
				for _, l := range restrictedLibraries {
					if !within(target, l.library) && !within(target, l.library+"/v2") {
						continue
					}
					inTest := (f.test || p.forTests()) && l.known != nil
					if !inTest && !p.under(l.known...) {
						violations = append(violations, fmt.Sprintf("%s: %s imports %s, which is known to %v alone", s.at(i), p.dir, target, l.known))
					}
					break
				}
			}
		}
	}
	return violations
}

// purePackages must do no I/O.
var purePackages = []string{"api", "messages", "netproxy/meshplan", "netproxy/ruleset", "netproxy/policyset", "dns/zone", "runtime/pod", "cluster/rights"}

var ioPackages = []string{"os", "os/exec", "os/signal", "net", "net/http", "syscall", "golang.org/x/sys/unix", "log"}

// harmlessPrefixes match the constants and types of I/O packages that pure code may use.
var harmlessPrefixes = map[string][]string{
	"net/http": {"Status", "Method", "Header"},
	"syscall":  {"SIG", "Signal"},
}

// uses returns f's references to packages, except those that match harmlessPrefixes.
func (s Source) uses(f *file, packages []string) (found []string) {
	ast.Inspect(f.ast, func(n ast.Node) bool {
		target, name := f.selected(n)
		if !slices.Contains(packages, target) {
			return true
		}
		if !slices.ContainsFunc(harmlessPrefixes[target], func(prefix string) bool { return strings.HasPrefix(name, prefix) }) {
			found = append(found, fmt.Sprintf("%s: %s.%s", s.at(n), target, name))
		}
		return true
	})
	return found
}

// checkNoIO finds I/O in purePackages and in the actors' state.go files.
func checkNoIO(s Source) (violations []string) {
	for _, p := range s.packages {
		for _, f := range p.code() {
			isActorState := p.under("actors") && strings.HasSuffix(f.path, "/state.go")
			mustBePure := p.under(purePackages...) || isActorState
			if f.generated || !mustBePure {
				continue
			}
			for _, use := range s.uses(f, ioPackages) {
				violations = append(violations, use+" in what only decides")
			}
		}
	}
	return violations
}
