// Package apps runs the ordinary apps of the fault suites, and judges a fault by what their clients see.
//
//	site       nginx: logs each request, has exec probes under a CPU limit, mounts a host file, drains for a minute
//	postgres   PostgreSQL on a volume
//	pool       its client, whose connections stay open
//	worker     exits with 0 after each job
//	singleton  has a sidecar, and must not run twice
//	uploads    two replicas under a PodDisruptionBudget that share a volume
//	exporter   a hostNetwork DaemonSet
//	notes      a Compose service that keeps files in its container
//
// A test calls [Deploy], injects a fault, ends it, and calls [Set.Check] with the harm that the fault itself causes.
package apps

import (
	_ "embed"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"text/template"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	// Namespace holds all apps but the Compose service. Their pods have the label app=NAME.
	Namespace = "ordinary"
	// Project is the name of the Compose project, of its namespace and of its service.
	Project = "notes"
)

// Claim names a PVC in [Namespace].
type Claim string

// The apps' PVCs.
const (
	Postgres Claim = "postgres"
	Uploads  Claim = "uploads"
)

const (
	sitePort     = 30180
	uploadsPort  = 30181
	notesPort    = 30182
	exporterPort = 9100

	poolSize = 2
)

var (
	//go:embed apps.yaml
	manifest string
	//go:embed fileserver.sh
	fileServer string
)

// Options describes the cluster.
type Options struct {
	// Client is a host outside the cluster that the pods can reach. It must stay up.
	Client *lab.Host
	// Nodes returns the addresses of the nodes that run pods. Clients reach Services through the first.
	// It is called concurrently, and their number must not change.
	Nodes func() []netip.Addr
	// StartOn, if set, names the node on which the apps start, except for the pool and the DaemonSet.
	StartOn string
	// Failover gives the volumes standby copies and automatic failover, and runs the singleton at most once.
	Failover bool
}

// Set is the running apps with their clients.
type Set struct {
	options Options
	pods    map[string]string // the first container of each pod, at the last check

	mu               sync.Mutex
	incidents        map[Harm][]string // since the last check
	clients          map[string]*progress
	rows             writes
	uploads, notes   writes
	losses           map[Claim][]loss
	openJobs         map[string]time.Time // with their start
	finishedJobs     map[string]bool
	singletonRuns    map[uptime]uptime // the last sign of life, by start
	sidecarCrashesOn string
}

// Deploy starts the apps through a server, and waits until all work. Their clients run until the test ends.
func Deploy(t *testing.T, server *lab.Host, o Options) *Set {
	t.Helper()
	s := &Set{
		options: o, incidents: map[Harm][]string{}, clients: map[string]*progress{},
		rows: writes{}, uploads: writes{}, notes: writes{}, losses: map[Claim][]loss{},
		openJobs: map[string]time.Time{}, finishedJobs: map[string]bool{}, singletonRuns: map[uptime]uptime{},
	}
	server.LoadImages("busybox", "nginx", "postgres")
	onOtherNodes := func(verb string) {
		if o.StartOn != "" && len(o.Nodes()) > 1 {
			server.Troupe(verb, "--selector", "kubernetes.io/hostname!="+o.StartOn)
		}
	}
	onOtherNodes("cordon")
	server.TroupeIn(s.manifest(t), "apply", "-n", Namespace, "-f", "-")
	server.Troupe("compose", "-f", composeFile(t), "up", "--wait")
	server.TroupeIn(fmt.Sprintf(notesService, notesPort), "apply", "-n", Project, "-f", "-")
	server.Troupe("wait", "pods", "-n", Namespace, "--all", "--for=condition=PodScheduled", "--timeout", e2e.Timeout.String())
	onOtherNodes("uncordon")
	server.Troupe("scale", "deployment", "pool", "-n", Namespace, "--replicas=1")
	s.startClients(t)
	s.awaitClients(t, time.Time{})
	s.pods = awaitPods(t, server)
	s.takeIncidents()
	return s
}

func (s *Set) manifest(t *testing.T) string {
	var text strings.Builder
	must.Succeed(t, template.Must(template.New("apps").Parse(manifest)).Execute(&text, map[string]any{
		"Recorder":     s.startRecorder(t),
		"Failover":     s.options.Failover,
		"Claims":       map[Claim]string{Postgres: "128Mi", Uploads: "64Mi"},
		"HostFile":     filepath.Join(t.TempDir(), "localtime"),
		"FileServer":   fileServer,
		"Connections":  poolSize,
		"SitePort":     sitePort,
		"UploadsPort":  uploadsPort,
		"ExporterPort": exporterPort,
	}))
	return text.String()
}

// notesService is reachable at the nodes' addresses, unlike a published port in a cluster with an address pool.
const notesService = `apiVersion: v1
kind: Service
metadata: {name: node-port}
spec: {type: NodePort, selector: {app.kubernetes.io/name: notes}, ports: [{port: 8080, nodePort: %d}]}`

func composeFile(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "compose.yaml")
	must.Succeed(t, os.WriteFile(path, fmt.Appendf(nil, `name: %[1]s
services:
  %[1]s:
    image: busybox:1.28
    restart: unless-stopped
    command: [sh, -c, %[2]q]
    ports: ["8182:8080"]
`, Project, strings.ReplaceAll(fileServer, "$", "$$")), 0o644))
	return path
}

// CrashSidecarOn makes the singleton's sidecar crash whenever it runs on a node.
func (s *Set) CrashSidecarOn(node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sidecarCrashesOn = node
}
