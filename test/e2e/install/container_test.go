//go:build integration && long

package install_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

// diary records on its volume when it starts and when it gets SIGTERM. It uses what a container's
// defaults break: limits, a loop device, mount propagation and the host's resolver.
const diary = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: diary}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: diary, labels: {app: diary}}
spec:
  dnsPolicy: Default
  containers:
  - name: diary
    image: busybox
    imagePullPolicy: Never
    command: [sh, -c, 'trap "echo stopped >>/data/diary; exit" TERM; echo started >>/data/diary; sync; httpd -f -h /data & wait']
    resources: {limits: {memory: 64Mi, cpu: 500m}}
    readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}
    volumeMounts: [{name: data, mountPath: /data}, {name: host, mountPath: /host, mountPropagation: HostToContainer}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: diary}}, {name: host, hostPath: {path: /tmp}}]
---
apiVersion: v1
kind: Service
metadata: {name: diary}
spec: {type: NodePort, selector: {app: diary}, ports: [{port: 80, nodePort: 30080}]}
`

// dockerResolver is the address of Docker's embedded DNS server.
const dockerResolver = "127.0.0.11"

// TestContainerImage follows "In a container" in docs/start/other-ways.md, with containerd in place of Docker.
func TestContainerImage(t *testing.T) {
	t.Parallel()
	engine := lab.StartEngine(t)
	files := map[string]string{"/busybox.tar": lab.Image(t, "busybox")}
	kubeconfig := filepath.Join(t.TempDir(), "kubeconfig")
	troupe := func(args ...string) *exec.Cmd {
		return engine.Troupe(append([]string{"--kubeconfig", kubeconfig}, args...)...)
	}
	waitOutput := func(want string, command func() *exec.Cmd) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, "the output has "+want, func() error {
			if out, err := command().CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
				return fmt.Errorf("%v: %s", err, out)
			}
			return nil
		})
	}
	inPod := func(script string) func() *exec.Cmd {
		return func() *exec.Cmd { return troupe("exec", "diary", "--", "sh", "-c", script) }
	}
	// waitDiary waits until the pod serves exactly these entries at its node port.
	waitDiary := func(c *lab.Container, entries ...string) {
		t.Helper()
		waitOutput("<"+strings.Join(entries, "\n")+">", func() *exec.Cmd {
			return engine.Command("sh", "-c", `echo "<$(curl -sS -m 5 "$0")>"`, fmt.Sprintf("http://%s:30080/diary", c.Addr))
		})
	}

	t.Log("a container without privileges, or with a wrong flag, exits with the cause")
	for want, o := range map[string]lab.ContainerOptions{
		"with --privileged":    {Hostname: "unprivileged", Unprivileged: true},
		"unknown flag: --nmae": {Hostname: "mistyped", Args: []string{"--nmae", "x"}},
	} {
		c := engine.Create(o)
		c.Start()
		if code := c.Wait(); code != 1 || !strings.Contains(c.Log(), want) {
			t.Errorf("exit code %d, want 1 and %q in:\n%s", code, want, c.Log())
		}
		c.Remove()
	}

	t.Log("the kubeconfig works through a published port")
	first := engine.Create(lab.ContainerOptions{Hostname: "first", Volume: "data", HostCgroups: true, Memory: 1 << 30, Resolver: dockerResolver, Files: files})
	startNode(t, first)
	serveName(t, first, "registry.test. A 192.0.2.7")
	if err := os.WriteFile(kubeconfig, []byte(first.Exec("kubeconfig --address 127.0.0.1:6443")), 0o600); err != nil {
		t.Fatal(err)
	}
	// The node takes its name from the container's host name, and its capacity from the container's memory limit.
	waitOutput("first 1Gi", func() *exec.Cmd {
		return engine.Command(lab.Kubectl(t), "--kubeconfig", kubeconfig, "get", "nodes", "-o", "jsonpath={.items[*].metadata.name} {.items[*].status.capacity.memory}")
	})
	first.Exec("test $container = oci; test -s /usr/share/doc/runc/copyright; test -s /etc/ssl/certs/ca-certificates.crt; troupe doctor")

	t.Log("an upgrade advises to replace the container")
	advice, err := first.Try(`cd "$(mktemp -d)"; printf '%064d  troupe_9.0.0_linux_amd64.tar.gz\n' 0 >SHA256SUMS; ! troupe upgrade . 2>&1`)
	if err != nil || !strings.Contains(advice, "first: it runs in a container") {
		t.Errorf("%v: %s", err, advice)
	}

	t.Log("a pod runs")
	first.Exec("rm -f /dev/loop[0-9]*") // as if the host had none when the container started
	if out, err := troupe("image", "load", files["/busybox.tar"]).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	first.Exec("troupe apply -f - <<'EOF'" + diary + "EOF")
	waitDiary(first, "started")
	waitOutput("/dev/loop", inPod("grep ' /data ' /proc/mounts"))
	waitOutput("192.0.2.7", inPod("nslookup -type=a registry.test."))
	// This is the pod's memory limit of 64Mi.
	waitOutput("67108864", inPod("cat /sys/fs/cgroup/memory.max || cat /sys/fs/cgroup/memory/memory.limit_in_bytes"))
	first.Exec("mount --mkdir -t tmpfs propagated /tmp/new")
	waitOutput("propagated", inPod("cat /proc/mounts"))
	if inside, _ := filepath.Glob(filepath.Join(first.CgroupDir(), "troupe", "*", "pod*")); len(inside) != 1 {
		t.Errorf("the cgroup of the container has the pods %q, want one", inside)
	}

	t.Log("the pod outlives a crash of the agent, and no zombie stays")
	agent := first.Exec("cat /run/troupe/troupe.pid")
	first.Exec("kill -KILL " + agent)
	lab.Eventually(t, e2e.Timeout, "another agent runs, and there are no zombies", func() error {
		_, err := first.Try("test $(cat /run/troupe/troupe.pid) != " + agent + "; troupe get --raw /readyz; ! ps -eo stat,comm | grep ^Z")
		return err
	})
	waitDiary(first, "started")

	t.Log("SIGTERM stops the pod gracefully, and a restart with a new address keeps the state")
	if code := first.Stop(unix.SIGTERM); code != 0 || !strings.Contains(first.Log(), "terminated the pods") {
		t.Fatalf("exit code %d after SIGTERM, want 0 and a graceful shutdown", code)
	}
	startNode(t, first)
	waitDiary(first, "started", "stopped", "started")

	t.Log("after SIGKILL, a new container with another host name is the same node")
	first.Remove()
	second := engine.Create(lab.ContainerOptions{Hostname: "second", Volume: "data"})
	startNode(t, second)
	// SIGKILL gave the pod no time to write "stopped".
	waitDiary(second, "started", "stopped", "started", "started")
	waitOutput("<first "+second.Addr.String()+">", func() *exec.Cmd {
		return troupe("get", "nodes", "-o", `jsonpath=<{.items[*].metadata.name} {.items[*].status.addresses[?(@.type=="InternalIP")].address}>`)
	})

	t.Log("a second container joins, and runs a pod although its data directory is on an overlay")
	printed := strings.Fields(second.Exec("troupe token create --role node"))
	worker := engine.Create(lab.ContainerOptions{Hostname: "worker", Files: files, Args: []string{"--join", printed[len(printed)-1]}})
	worker.Start()
	awaitNode(t, worker)
	worker.Exec("troupe image load /busybox.tar")
	second.Exec(`troupe run client --image busybox --image-pull-policy Never --overrides '{"spec": {"nodeName": "worker"}}' -- sleep 3600`)
	waitOutput("stopped", func() *exec.Cmd {
		return troupe("exec", "client", "--", "timeout", "5", "wget", "-qO-", "http://diary/diary")
	})
}

// startNode starts a container, and publishes its API at port 6443.
func startNode(t *testing.T, c *lab.Container) {
	t.Helper()
	c.Start()
	c.Publish(6443, 7420)
	awaitNode(t, c)
}

// awaitNode waits until the container reports a Ready node and passes the image's health check.
func awaitNode(t *testing.T, c *lab.Container) {
	t.Helper()
	var image struct {
		Config struct{ Healthcheck struct{ Test []string } }
	}
	text, err := os.ReadFile(repo.Path("deploy/image/config.json"))
	if err == nil {
		err = json.Unmarshal(text, &image)
	}
	if err != nil {
		t.Fatal(err)
	}
	lab.Eventually(t, e2e.Timeout, "the container is healthy", func() error {
		if !strings.Contains(c.Log(), " is Ready after ") {
			return errors.New("its node is not Ready")
		}
		_, err := c.Try(image.Config.Healthcheck.Test[1])
		return err
	})
}

// serveName responds to all queries at Docker's resolver address with one record.
func serveName(t *testing.T, c *lab.Container, record string) {
	t.Helper()
	rr, err := dns.NewRR(record)
	if err != nil {
		t.Fatal(err)
	}
	server := &dns.Server{Handler: dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		response := new(dns.Msg).SetReply(query)
		response.Answer, response.RecursionAvailable = []dns.RR{rr}, true
		_ = w.WriteMsg(response) // the client retries
	})}
	if err := c.In(func() (err error) {
		server.PacketConn, err = net.ListenPacket("udp", dockerResolver+":53")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.PacketConn.Close() })
	go func() { _ = server.ActivateAndServe() }()
}
