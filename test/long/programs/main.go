// Command programs installs well-known add-ons from their own charts and manifests, on
// one node and on three, and checks that each works. It needs root and the programs
// that "make programs" builds.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

// program is an add-on under test.
type program struct {
	name   string
	images []string // of test/lab/images
	try    func(site)
}

// fromCondaForge has the file in bin/programs of each add-on that micromamba installs.
var fromCondaForge = map[string]string{"argo-cd": "argocd", "flux": "flux", "traefik": "traefik"}

// needsMicromamba reports whether "make programs" left p out because it found no micromamba.
func (p program) needsMicromamba() bool {
	file, ok := fromCondaForge[p.name]
	if !ok {
		return false
	}
	root, _ := lab.Root() // a lab reports this error
	_, err := os.Stat(filepath.Join(root, "bin", "programs", file))
	return err != nil
}

// programs are installed in order and stay installed, as in a real cluster.
var programs = []program{
	{"kube-state-metrics", []string{"kube-state-metrics"}, stateMetrics},
	{"rsyslog", []string{"rsyslog"}, rsyslog},
	{"argo-cd", []string{"argocd", "argocd-redis"}, argoCD},
	{"flux", []string{"flux-source", "flux-kustomize", "git-http"}, flux},
	{"reloader", []string{"reloader"}, reloader},
	{"external-dns", []string{"external-dns", "bind"}, externalDNS},
	{"cert-manager", []string{"cert-manager-controller", "cert-manager-webhook", "cert-manager-cainjector"}, certManager},
	{"skipper", []string{"skipper"}, skipper},
	{"prometheus-operator", []string{"prometheus-operator", "prometheus-config-reloader", "prometheus"}, prometheusOperator},
	{"prometheus-nodes", []string{"prometheus"}, prometheusNodes},
	{"metrics-server", []string{"metrics-server"}, metricsServer},
	{"vpa-recommender", []string{"vpa-recommender"}, recommender},
	{"metrics-adapter", []string{"metrics-adapter"}, adapter},
}

// disruptive programs are tested with node failures.
var disruptive = []program{{"cloudnative-pg", []string{"cloudnative-pg", "cloudnative-pg-postgres"}, cloudNativePG}}

// networks provide the pod network, so each needs a cluster of its own.
var networks = []program{{"flannel", nil, flannel}}

// layouts are the clusters on which programs are tested. Commands go to the first node.
var layouts = []struct {
	name     string
	programs []program
	start    func(lab.TB) []*lab.Host
}{
	{"one", programs, startOneNode},
	{"three", programs, func(t lab.TB) []*lab.Host {
		c := lab.NewCluster(t)
		c.Settings = lab.SlowFailureDetection
		c.Containerd = nil // hostNetwork pods need a containerd in their host's network namespace
		c.Start(2, 1)      // a leader, a follower and a worker node
		return c.Hosts
	}},
	{"failing", disruptive, func(t lab.TB) []*lab.Host {
		c := lab.NewCluster(t)
		c.Containerd = nil // a node's containerd fails with it
		c.Start(3, 0)
		return c.Hosts
	}},
	// A DaemonSet names one kubelet directory, but each node of a lab has its own.
	{"backup", []program{{"velero", []string{"velero", "velero-aws", "busybox"}, velero}}, startOneNode},
	{"pool", []program{{"traefik", []string{"traefik"}, traefikOnNewCluster}}, startWithPool},
	{"pool-k3s", []program{{"traefik", []string{"traefik"}, traefikAfterK3sManifest}}, startWithPool},
	{"cni", networks, startWithoutNetwork(false)},
	{"cni-dual-stack", networks, startWithoutNetwork(true)},
}

func startOneNode(t lab.TB) []*lab.Host {
	return []*lab.Host{lab.Start(t, lab.Options{Name: "m1", Switch: lab.NewSwitch(t)})}
}

func main() {
	flag.Parse()
	// On an interrupt, report the results so far and remove the nodes.
	ctx, cancel := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer cancel()

	wanted, passed, clustersOK := 0, 0, true
	for _, l := range layouts {
		var chosen []program
		for _, p := range l.programs {
			switch {
			case !harness.Focus().MatchString(l.name + "/" + p.name):
			case p.needsMicromamba():
				fmt.Printf("not run: %s/%s needs micromamba\n", l.name, p.name)
				wanted++ // so that the suite does not pass
			default:
				chosen = append(chosen, p)
			}
		}
		wanted += len(chosen)
		if len(chosen) == 0 || ctx.Err() != nil {
			continue
		}
		clustersOK = lab.Outside(os.Stderr, func(t lab.TB) {
			s := newSite(t, l.name, l.start(t), ctx.Err)
			for _, p := range chosen {
				if ctx.Err() == nil && s.passes(p) {
					passed++
				}
			}
			if ctx.Err() == nil {
				s.saveLogs()
			}
		}) && clustersOK
	}
	fmt.Printf("%d passed, %d failed\n", passed, wanted-passed)
	if !clustersOK || passed == 0 || passed < wanted {
		os.Exit(1)
	}
}
