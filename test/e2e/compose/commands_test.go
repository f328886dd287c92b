//go:build integration && long

package compose

import (
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// newTenantProject returns a project whose commands have only the role "edit", under the Pod Security level "baseline".
func newTenantProject(t *testing.T, file string) *project {
	p := newProject(t, startConnected(t, "busybox"), file)
	p.Troupe("label", "namespace", p.Namespace, "pod-security.kubernetes.io/enforce=baseline")
	p.useEditRole()
	return p
}

// pipe runs "troupe compose" with input, checks its exit code, and returns both of its outputs.
func (p *project) pipe(input string, wantCode int, args ...string) string {
	p.t.Helper()
	c := p.command(args...)
	c.Stdin = strings.NewReader(input)
	out, err := c.CombinedOutput()
	p.t.Logf("troupe compose %s\n%s", strings.Join(args, " "), out)
	if c.ProcessState.ExitCode() != wantCode {
		p.t.Errorf("got %v, want exit code %d", err, wantCode)
	}
	return string(out)
}

func TestCommandsTakeServiceNames(t *testing.T) {
	t.Parallel()
	p := newTenantProject(t, `
services:
  my_web:
    image: busybox
    command: sh -c 'echo first; echo >>/data/starts; echo start $$(wc -l </data/starts); trap exit TERM; sleep 3600 & wait'
    ports: ["18095:80"]
    volumes: ["pg_data:/data"]
  client: {<<: *idle, user: "1000", depends_on: {my_web: {condition: service_started, restart: true}}}
  once: {image: busybox, command: echo finished, restart: "no"}
volumes: {pg_data: {}}`)
	p.mentions(p.fails("exec", "my_web", "true"), "is not running", "compose up my_web")
	p.compose("up")
	p.Troupe("wait", "--for=condition=Complete", "job/once")
	pod := strings.TrimSpace(p.podOf("my-web"))

	p.expect("running pods", p.compose("ps", "-q"), p.podOf("client")+pod)
	p.mentions(p.compose("ps", "-a"), "Exited (0)", "0.0.0.0:18095->80/tcp")
	p.mentions(p.compose("ps", "--format", "json", "my_web"), `"Service":"my_web"`, `"State":"running"`, `"PublishedPort":18095`)
	p.mentions(p.fails("ps", "db"), "choose from client, my_web, once")
	p.mentions(p.compose("ls"), "exited(1), running(2)", "compose.yaml")
	p.mentions(p.compose("logs", "-t", "--since", "1h"), "Z first", "Z finished")
	p.expect("last line", p.compose("logs", "-n", "1", "my_web"), pod+" | start 1")
	p.mentions(p.Troupe("volume", "du", "pg_data"), "starts")

	p.inside("my-web", "echo app:x:33:34::/home/app:/bin/sh >>/etc/passwd")
	const script = `cat; echo $A $PWD $(id -u) $(id -g); exit 7`
	p.expect("exec", p.pipe("in\n", 7, "exec", "-T", "-e", "A=b c", "-w", "/data", "-u", "app", "my_web", "sh", "-c", script), "in b c /data 33 34")
	p.expect("exec with IDs", p.pipe("", 7, "exec", "-u", "5:6", "my_web", "sh", "-c", script), "/ 5 6")
	p.mentions(p.pipe("", 126, "exec", "-u", "0", "client", "id"), "does not run as root")
	shell := e2e.StartTerminal(t, p.command("exec", "my_web", "tty"))
	shell.Expect("/dev/pts/")
	shell.ExpectSuccess()

	follower := e2e.StartTerminal(t, p.command("-f", "compose.yaml", "logs", "-f", "my_web"))
	follower.Expect(pod + " | start 1")
	p.expect("restart", p.compose("restart", "my_web"), "my_web: restarting my_web: restarted client: restarting client: restarted")
	follower.Expect(pod + " | start 2")
	p.expect("the pod after a restart", p.podOf("my-web"), pod)
	p.mentions(p.fails("restart", "once"), "compose run --rm once")
}

func TestRunStartsAPodBesideTheService(t *testing.T) {
	t.Parallel()
	p := newTenantProject(t, `
x-server: &server
  image: busybox
  command: httpd -f -p 80 -h /data
  volumes: ["data:/data"]
  restart: always
  stop_grace_period: 1s
services:
  db: {<<: *server}
  web: {<<: *server, depends_on: [db], environment: {A: file, B: file}, expose: [80], x-troupe: {stable_ip: true}}
volumes: {data: {}}`)
	p.mentions(p.pipe("hello", 7, "run", "--rm", "--no-deps", "-e", "B=flag", "web", "sh", "-c", "echo $A $B; cat >/data/index.html; exit 7"), "file flag")
	p.expect("after --rm and --no-deps", p.names("pods,deployments"), "")
	const fetch = `until wget -qO- "$0"; do sleep 1; done`
	p.mentions(p.pipe("", 0, "run", "web", "sh", "-c", fetch, "http://db"), "hello")
	p.expect("Deployments", p.names("deployments"), "db")
	p.expect("replaced by up", p.replacedBy("up"), "")
	p.mentions(p.pipe("", 0, "run", "--rm", "--entrypoint", "sh -c", "web", fetch, "http://web"), "hello")
	p.mentions(p.fails("run", "--rm", "web", "absent"), "did not start", "absent")
	p.mentions(p.fails("run", "--rm", "web", "head", "-c1", "/dev/zero"), "binary output")
	p.mentions(p.fails("run", "--rm", "db"), "second instance", "/data")

	shell := e2e.StartTerminal(t, p.command("run", "--rm", "-e", "B=flag", "web", "sh"))
	shell.Expect("# ")
	shell.Type("echo $B-$A\n")
	shell.Expect("flag-file")
	p.expect("endpoints", p.Troupe("get", "endpointslices", "-l", "kubernetes.io/service-name in (db,web)", "-o", "jsonpath={..targetRef.name}"), p.podOf("db")+p.podOf("web"))
	p.expect("owners", p.Troupe("get", "pods", "-l", "compose.troupe.sh/one-off-pod", "-o", "jsonpath={..ownerReferences}"), "")
	p.expect("the service's variable", p.Troupe("get", "secret", "web-env", "-o", "go-template={{base64decode .data.B}}"), "file")
	p.mentions(p.names("networkpolicies"), "web-run-")
	shell.Type("exit\n")
	shell.ExpectSuccess()

	interrupted := p.command("run", "-T", "db", "sh", "-c", "echo begun; sleep 3600")
	e2e.StartTerminal(t, interrupted).Expect("begun")
	must.Succeed(t, interrupted.Process.Signal(syscall.SIGINT))
	if err := interrupted.Wait(); interrupted.ProcessState.ExitCode() != 130 {
		t.Errorf("after an interrupt: got %v, want exit code 130", err)
	}
	p.expect("pods after an interrupt", p.compose("ps", "-aq", "db"), p.podOf("db"))

	p.mentions(p.compose("ps", "-a", "web"), "web-run-")
	p.compose("down", "--volumes")
	must.Eventually(t, e2e.Timeout, "down leaves nothing", func() bool { return p.names("pods,pvc,secrets,networkpolicies") == "" })
}

func TestRestartKeepsAnImageVolume(t *testing.T) {
	t.Parallel()
	certs := t.TempDir()
	h := e2e.StartWith(t, lab.Options{Switch: lab.NewSwitch(t), Containerd: lab.StartContainerd(t), Flags: []string{"--certs-dir", certs}})
	h.Namespace = "team"
	h.Troupe("create", "namespace", h.Namespace)
	registry := h.StartRegistry(certs, "docker.io", "https")
	p := newProject(t, h, `
services:
  db: {image: "ann/store:1", restart: always}
  pulling: {image: "ann/store:1", restart: always, pull_policy: always}`)
	p.useEditRole()
	image := must.Get(tarball.ImageFromPath(p.writeVolumeImage("ann/store:1", "1"), nil))(t)
	must.Succeed(t, registry.Push("ann/store:1", image))
	p.compose("up")
	p.inside("db", "echo orders >/data/table")
	p.compose("restart")
	p.expect("data after a restart", p.inside("db", "cat /data/table"), "orders")
	p.inside("pulling", "echo orders >/data/table")
	newer := must.Get(tarball.ImageFromPath(p.writeVolumeImage("ann/store:1", "2"), nil))(t)
	must.Succeed(t, registry.Push("ann/store:1", newer))
	p.compose("restart")
	p.expect("data after a push and a restart", p.inside("pulling", "cat /data/table"), "orders")
}
