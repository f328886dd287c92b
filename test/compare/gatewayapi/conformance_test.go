//go:build integration

// Package gatewayapi_test runs the upstream Gateway API conformance suite against a server and a
// worker node. "make gateway-api" builds the suite from the module in the directory suite.
package gatewayapi_test

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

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
	programs, results := filepath.Join(root, "bin", "gateway-api"), harness.NewLogDir(t, "gateway-api")
	// Gateways get their addresses from this pool, which is in the nodes' subnet, 192.168.77.0/24.
	server := startCluster(t, "--address-pool", "192.168.77.200-192.168.77.239").Hosts[0]
	kubeconfig, report := filepath.Join(server.Dir, "kubeconfig"), filepath.Join(results, "report.yaml")
	server.Troupe("credential", "create", "--user", "conformance", "--group", "system:masters", kubeconfig)

	log, err := os.Create(filepath.Join(results, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	focus := harness.Focus().String()
	suite := server.Command(t.Context(), filepath.Join(programs, "conformance.test"), "-test.v", "-test.timeout=20m", "-test.parallel=8",
		"--kubeconfig="+kubeconfig, "--gateway-class=troupe", "--conformance-profiles=GATEWAY-HTTP,GATEWAY-GRPC",
		"-test.run=^TestConformance$/("+focus+")",
		"--cleanup-base-resources=false", "--report-output="+report, "--organization=troupe-sh", "--project=troupe", "--version=development",
		"--url=https://github.com/troupe-sh/troupe", "--contact=https://github.com/troupe-sh/troupe/issues")
	suite.Stdout, suite.Stderr = log, log
	if err := suite.Run(); err != nil {
		t.Errorf("the suite failed: %v; see %s", err, log.Name())
	}
	if focus == "" { // otherwise the report counts the tests that did not run as passed
		checkReport(t, report)
	} else if !bytes.Contains(must.Get(os.ReadFile(log.Name()))(t), []byte("=== RUN   TestConformance/")) {
		t.Errorf("no test matches %q", focus)
	}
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
	c.Hosts = []*lab.Host{server, c.Host("worker")}
	lab.Form(t, 1, 1, func(i int) *lab.Host { return c.Hosts[i] })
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
		harness.Summarize(t, "profile %s: core %+v, extended %+v", p.Name, core, extended)
		if core.Passed == 0 || core.Failed+core.Skipped+extended.Failed+extended.Skipped > 0 {
			t.Errorf("%s did not pass completely; see %s", p.Name, path)
		}
	}
	for _, name := range []string{"GATEWAY-HTTP", "GATEWAY-GRPC"} {
		if !slices.ContainsFunc(report.Profiles, func(p profile) bool { return p.Name == name }) {
			t.Errorf("the report has no profile %s", name)
		}
	}
}
