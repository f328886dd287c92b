//go:build integration

package addons_test

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// prometheus is what the program of test/thirdparty/alerts prints.
type prometheus struct {
	Panels, Alerts []struct {
		Of, Expr string
		Series   int
	}
	Firing []string
}

// protectedClaim produces the metrics of backups and standby copies.
const protectedClaim = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, annotations: {troupe.sh/backup-schedule: "@every 24h", troupe.sh/copy-schedule: "@every 1h"}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: writer}
spec:
  containers: [{name: c, image: troupe-test, imagePullPolicy: Never, args: [serve], volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
`

// configurePrometheus returns a directory with the configuration from deploy, and a credential for it.
func configurePrometheus(t *testing.T, root string, servers ...*lab.Host) string {
	server := servers[0]
	dir := t.TempDir()
	credential := filepath.Join(dir, "prometheus.kubeconfig")
	server.Troupe("credential", "create", "--user", "prometheus", "--group", "system:monitoring", credential)
	if out, stderr, code := server.TryTroupe("", "--credential", credential, "get", "pods"); code == 0 || !strings.Contains(stderr, "system:monitoring") && !strings.Contains(stderr, "orbidden") {
		t.Errorf("the monitoring credential must not list pods, but got: %s%s", out, stderr)
	}
	k, err := clientcmd.LoadFromFile(credential)
	if err != nil {
		t.Fatal(err)
	}
	current := k.Contexts[k.CurrentContext]
	settings, err := os.ReadFile(filepath.Join(root, "deploy", "prometheus.yml"))
	if err != nil {
		t.Fatal(err)
	}
	for i, placeholder := range []string{"//10.0.0.1:", "//10.0.0.2:", "//10.0.0.3:"} {
		settings = bytes.ReplaceAll(settings, []byte(placeholder), []byte("//"+servers[i%len(servers)].Addr.String()+":"))
	}
	alerts, err := os.ReadFile(filepath.Join(root, "deploy", "troupe-alerts.yml"))
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string][]byte{
		"troupe-ca.crt": k.Clusters[current.Cluster].CertificateAuthorityData, "troupe-client.crt": k.AuthInfos[current.AuthInfo].ClientCertificateData,
		"troupe-client.key": k.AuthInfos[current.AuthInfo].ClientKeyData, "troupe-alerts.yml": alerts,
		"prometheus.yml": settings,
	} {
		if block, _ := pem.Decode(text); block == nil && !strings.HasSuffix(name, ".yml") {
			t.Fatalf("%s is not PEM: %s", name, text)
		}
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// TestPrometheusReadsACluster scrapes a cluster with Prometheus's own libraries. It uses the configuration in deploy
// and a credential that permits nothing else. Every query of the Grafana dashboard and of the alert rules must find a
// series, so the test first creates pods, an Ingress and a PVC.
func TestPrometheusReadsACluster(t *testing.T) {
	t.Parallel()
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	c := e2e.StartCluster(t, 1, 1) // one server and one worker
	server := c.Hosts[0]
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	server.TroupeIn(e2e.WebManifest(4, "troupe-test"), "apply", "-f", "-")
	server.Troupe("rollout", "status", "deployment", "web", "--timeout=3m")

	server.Troupe("create", "ingress", "web", "--rule=/*=web:80")
	e2e.WaitHTTP(t, server, "http://"+server.Addr.String()+"/")

	server.Troupe("volume", "repository", "default", t.TempDir())
	server.TroupeIn(protectedClaim, "apply", "-f", "-")
	server.Troupe("wait", "pvc", "data", "--for=jsonpath={.status.phase}=Bound", "--timeout=3m")

	dir := configurePrometheus(t, root, server)

	var out bytes.Buffer
	program := server.Command(t.Context(), filepath.Join(root, "bin", "alerts"), "--config", filepath.Join(dir, "prometheus.yml"),
		"--dashboard", filepath.Join(root, "deploy", "grafana-dashboard.json"), "--fires", "TroupeActorFails", "--wait", e2e.Timeout.String())
	program.Stdout, program.Stderr = &out, t.Output()
	if err := program.Start(); err != nil {
		t.Fatalf("%v: \"make alerts\" builds it", err)
	}
	// The program exits once TroupeActorFails fires. An actor is a supervised component of the agent, and "actors
	// restart" crashes one.
	exited := make(chan error, 1)
	go func() { exited <- program.Wait() }()
	for running := true; running; { // an actor fails again and again
		select {
		case err := <-exited:
			if err != nil {
				t.Fatal(err)
			}
			running = false
		default:
			server.TryTroupe("", "actors", "restart", "control/controllers/deployments/default.web")
			time.Sleep(200 * time.Millisecond)
		}
	}
	var found prometheus
	if err := json.Unmarshal(out.Bytes(), &found); err != nil {
		t.Fatalf("%v: %s", err, &out)
	}
	// The lower bounds only show that the queries were extracted from both files.
	if len(found.Panels) < 20 || len(found.Alerts) < 20 {
		t.Errorf("only %d queries of panels and %d of alerts", len(found.Panels), len(found.Alerts))
	}
	for _, q := range append(found.Panels, found.Alerts...) {
		if q.Series == 0 {
			t.Errorf("%s finds nothing: %s", q.Of, q.Expr)
		}
	}
	if !slices.Contains(found.Firing, "TroupeActorFails") || slices.Contains(found.Firing, "TroupeAgentDown") || slices.Contains(found.Firing, "TroupeNoLeader") {
		t.Errorf("firing alerts = %v, want TroupeActorFails, and neither TroupeAgentDown nor TroupeNoLeader", found.Firing)
	}
}
