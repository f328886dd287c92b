//go:build integration && long

package compose

import (
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// newProject writes a Compose file, in which *idle is a BusyBox service that runs until it is stopped.
// p.compose and p.fails run "troupe compose" in its directory, and require success and failure respectively.

// startConnected starts a node with the empty namespace "team". Unlike the shared node, it has an address for published ports.
func startConnected(t *testing.T, images ...string) *lab.Host {
	h := e2e.StartWith(t, lab.Options{Switch: lab.NewSwitch(t), Containerd: lab.StartContainerd(t)}, images...)
	h.Namespace = "team"
	h.Troupe("create", "namespace", h.Namespace)
	return h
}

// occupyPort publishes a port with the Service "occupant" of h's namespace.
func occupyPort(t *testing.T, h *lab.Host, port string) {
	h.Troupe("create", "service", "loadbalancer", "occupant", "--tcp", port)
	e2e.WaitOutput(t, h, "ip", "get", "service", "occupant", "-o", "jsonpath={.status.loadBalancer}")
}

// Each service but "fine" meets one obstacle. Each volume alone would fit the quota.
func TestPreflightReportsEverythingAndCreatesNothing(t *testing.T) {
	t.Parallel()
	p := newProject(t, startConnected(t, "busybox"), `
services:
  fine: *idle
  occupant: *idle
  privileged: {<<: *idle, privileged: true}
  published: {<<: *idle, ports: ["18080:80", "18081:81"]}
  storing: {<<: *idle, volumes: ["one:/one", "two:/two", "missing:/missing"]}
volumes: {one: {x-troupe: {size: 2Gi}}, two: {x-troupe: {size: 2Gi}}, missing: {external: true}}`)
	p.Troupe("label", "namespace", p.Namespace, "pod-security.kubernetes.io/enforce=baseline")
	p.Troupe("create", "quota", "small", "--hard", "requests.storage=3Gi")
	occupyPort(t, p.Host, "18080")
	var listener net.Listener
	if err := p.In(func() (err error) { listener, err = net.Listen("tcp4", ":18081"); return err }); err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	e2e.WaitOutput(t, p.Host, ":18081", "get", "nodes", "-o", "yaml")

	p.mentions(p.fails("up"), "service/occupant exists", "violates PodSecurity", "18080/TCP is used by Service",
		"18081/TCP is used by a program", "ResourceQuota small leaves 3Gi", "persistentvolumeclaim/missing does not exist")
	p.expect("objects after up", p.names("all,secrets,pvc,networkpolicies"), "occupant")
	p.compose("down", "--volumes")
	p.expect("objects after down", p.names("all"), "occupant")
	p.mentions(p.fails("up", "typo"), `no service "typo"`)
}

// A Node object stands for the old worker, which does not declare the feature for Compose.
func TestPreflightNamesOldNodes(t *testing.T) {
	t.Parallel()
	h := e2e.Start(t, "busybox")
	h.TroupeIn("apiVersion: v1\nkind: Node\nmetadata: {name: outdated}", "create", "-f", "-")
	h.Troupe("patch", "node", "outdated", "--subresource=status", "-p",
		`{"status": {"nodeInfo": {"kubeletVersion": "v1.37.2+troupe.v0.1.0"}, "declaredFeatures": ["Troupe/ingress"]}}`)
	p := newProject(t, h, "services: {app: *idle}")
	p.mentions(p.fails("-p", "shop", "up"), "outdated", "nothing was changed")
	p.expect("namespace", p.Troupe("get", "namespace", "shop", "--ignore-not-found"), "")
}

// The agent comes from "make previous-kubernetes" and predates Compose. The CLI is the current one.
func TestPreflightRejectsAnOldServer(t *testing.T) {
	t.Parallel()
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	old := e2e.StartWith(t, lab.Options{Containerd: lab.StartContainerd(t), Programs: filepath.Join(root, "bin", "previous-kubernetes")}, "busybox")
	p := newProject(t, old.For(t), "services: {app: *idle}")
	p.Options.Programs = ""
	p.mentions(p.fails("-p", "shop", "up"), "upgrade all nodes", "nothing was changed")
}

// Three dependencies fail in different ways. Only the service that needs none of them starts.
func TestAFailureNamesItsCauseAndStopsDependents(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `
services:
  absent: {<<: *idle, user: no-such-user}
  sick: {<<: *idle, healthcheck: {test: "echo no connection; false", interval: 1s, timeout: 10s, retries: 1}}
  migrate: {image: busybox, command: cat /input/schema, volumes: ["./input:/input"]}
  needs-absent: {<<: *idle, depends_on: [absent]}
  needs-sick: {<<: *idle, depends_on: {sick: {condition: service_healthy}}}
  needs-migrate: {<<: *idle, depends_on: {migrate: {condition: service_completed_successfully}}}
  tolerant: {<<: *idle, depends_on: {sick: {condition: service_healthy, required: false}}}`)
	_, failure, _ := strings.Cut(p.fails("up"), "\nerror: ")
	p.mentions(failure, `"absent" did not start`, "no-such-user", `"sick" is not healthy`, "no connection", `"migrate" did not complete`, "/input/schema")
	p.expect("Deployments", p.names("deployments"), "absent sick tolerant")
	p.mentions(p.fails("up", "sick", "--wait", "--wait-timeout", "1"), "timed out after 1s")

	t.Log("a failed Job runs again, although its definition is the same")
	p.write("input/schema", "")
	p.mentions(p.compose("up", "needs-migrate"), "needs-migrate: started")
}

// As PID 1, sleep ignores SIGTERM, so the test would time out within the grace period.
func TestDownTimeoutShortensTheGracePeriod(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), "services: {app: {image: busybox, command: sleep 3600, stop_grace_period: 1h}}")
	p.compose("up")
	p.compose("down", "-t", "1")
	p.expect("pods", p.names("pods"), "")
}

// The tenant has a role in one namespace, whose Pod Security level forbids host paths.
func TestATenantRunsAProject(t *testing.T) {
	t.Parallel()
	p := newProject(t, startConnected(t, "busybox"), "name: blog\n"+`services: {app: {<<: *idle, volumes: ["./site:/site"]}}`)
	p.write("site/index.html", "hello")
	p.Troupe("label", "namespace", p.Namespace, "pod-security.kubernetes.io/enforce=baseline")
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	p.Troupe("credential", "create", "--user", "ann", kubeconfig)
	p.flags = []string{"--kubeconfig", kubeconfig}
	p.mentions(p.fails("up"), "forbidden", "--namespace")

	t.Log("with too few permissions, nothing is created")
	p.flags = append(p.flags, "-n", p.Namespace)
	p.Troupe("create", "rolebinding", "view", "--clusterrole", "view", "--user", "ann")
	p.Troupe("create", "role", "storage", "--verb", "*", "--resource", "secrets,persistentvolumeclaims")
	p.Troupe("create", "rolebinding", "storage", "--role", "storage", "--user", "ann")
	p.mentions(p.fails("up"), "deployment/app", "forbidden")
	p.expect("PVCs", p.names("pvc"), "")

	p.Troupe("create", "rolebinding", "edit", "--clusterrole", "edit", "--user", "ann")
	p.compose("up")
	p.expect("copied file", p.inside("app", "cat /site/index.html"), "hello")
	occupyPort(t, p.Host, "18090")
	p.write("compose.override.yaml", `services: {app: {ports: ["18090:80"]}}`)
	p.mentions(p.fails("up"), "cannot be published", "18090")
	p.write("compose.override.yaml", `services: {app: {ports: ["18091:80"]}}`)
	p.mentions(p.compose("up"), p.Addr.String()+":18091 -> 80/TCP")
	p.compose("down", "--volumes")
	p.expect("objects after down", p.names("all,pvc"), "occupant bind-site")
}

// Nothing in the file shows that "hello" exits, so it becomes a Deployment. Its health check makes "up" wait for the exit.
func TestAnUndeclaredOneShotServiceDoesNotLoop(t *testing.T) {
	t.Parallel()
	p := newProject(t, e2e.Shared(t), `services: {hello: {image: busybox, command: echo usage, healthcheck: {test: "false"}}}`)
	for range 2 {
		p.mentions(p.compose("up", "--wait"), `restart: "no"`, "stays stopped")
		p.mentions(p.compose("ps", "-a"), "Exited (0)")
		p.mentions(p.compose("logs"), "usage")
	}
}
