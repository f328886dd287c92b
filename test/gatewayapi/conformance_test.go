//go:build integration

// Package gatewayapi_test runs the upstream Gateway API conformance suite against a server and a
// worker node. "make gateway-api" builds the suite from the module in the directory suite.
package gatewayapi_test

import (
	"flag"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

var focus = flag.String("focus", "", "the name of the only conformance test to run")

const class = `apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: troupe}
spec: {controllerName: troupe.sh/gateway-controller}
`

type outcome struct {
	Statistics struct{ Passed, Failed, Skipped int }
}

type profile struct {
	Name           string
	Core, Extended outcome
}

// TestConformance runs every test for the features that the GatewayClass declares. The suite
// attaches conflicting routes to Gateways on the same port, so each needs its own address.
func TestConformance(t *testing.T) {
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	programs, results := filepath.Join(root, "bin", "gateway-api"), filepath.Join(root, ".cache", "gateway-api")
	if err := os.RemoveAll(results); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(results, 0o755); err != nil {
		t.Fatal(err)
	}
	// Gateways get their addresses from this pool, which is in the nodes' subnet, 192.168.77.0/24.
	server := startCluster(t, "--address-pool", "192.168.77.200-192.168.77.239").Hosts[0]
	kubeconfig, report := filepath.Join(server.Dir, "kubeconfig"), filepath.Join(results, "report.yaml")
	server.Troupe("credential", "create", "--user", "conformance", "--group", "system:masters", kubeconfig)

	log, err := os.Create(filepath.Join(results, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	suite := server.Command(t.Context(), filepath.Join(programs, "conformance.test"), "-test.v", "-test.timeout=20m", "-test.parallel=8",
		"--kubeconfig="+kubeconfig, "--gateway-class=troupe", "--conformance-profiles=GATEWAY-HTTP,GATEWAY-GRPC", "--run-test="+*focus,
		"--cleanup-base-resources=false", "--report-output="+report, "--organization=troupe-sh", "--project=troupe", "--version=development",
		"--url=https://github.com/troupe-sh/troupe", "--contact=https://github.com/troupe-sh/troupe/issues")
	suite.Stdout, suite.Stderr = log, log
	if err := suite.Run(); err != nil {
		t.Errorf("the suite failed: %v; see %s", err, log.Name())
	}
	checkReport(t, report)
}

// startCluster starts a server with the given flags and a worker, and installs the CRDs and the class.
func startCluster(t *testing.T, flags ...string) *lab.Cluster {
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	c := lab.NewClusterWithoutConsul(t)
	c.Settings = lab.SlowFailureDetection
	server := c.Host("server")
	server.Options.Flags = append(server.Options.Flags, flags...)
	server.Up()
	worker := c.Host("worker")
	c.Hosts = []*lab.Host{server, worker}
	c.Invite(worker, "node")
	worker.Up()
	for _, h := range c.Hosts {
		h.LoadImages("gateway-echo", "gateway-idle")
	}
	server.Troupe("apply", "--server-side", "-f", filepath.Join(root, "bin", "gateway-api", "crds")+"/")
	server.Troupe("wait", "--for=condition=Established", "crd", "--all", "--timeout="+e2e.Timeout.String())
	server.TroupeIn(class, "apply", "-f", "-")
	server.Troupe("wait", "--for=condition=Accepted", "gatewayclass/troupe", "--timeout="+e2e.Timeout.String())
	return c
}

// checkReport fails unless both profiles ran without a failed or skipped test.
func checkReport(t *testing.T, path string) {
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var report struct{ Profiles []profile }
	if err := yaml.Unmarshal(data, &report); err != nil {
		t.Fatal(err)
	}
	for _, p := range report.Profiles {
		core, extended := p.Core.Statistics, p.Extended.Statistics
		t.Logf("profile %s: core %+v, extended %+v", p.Name, core, extended)
		if *focus == "" && (core.Passed == 0 || core.Failed+core.Skipped+extended.Failed+extended.Skipped > 0) {
			t.Errorf("%s did not pass completely; see %s", p.Name, path)
		}
	}
	for _, name := range []string{"GATEWAY-HTTP", "GATEWAY-GRPC"} {
		if *focus == "" && !slices.ContainsFunc(report.Profiles, func(p profile) bool { return p.Name == name }) {
			t.Errorf("the report has no profile %s", name)
		}
	}
}
