//go:build integration && long

package sites_test

import (
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// session runs a block of the guide. Variables carry over to other hosts, as if they were copied,
// and "troupe up" gets the flags that keep the agent in the lab's directories.
const session = `set -aeo pipefail
[ ! -e "$1" ] || source "$1"
program=$2 flags=("${@:3}")
troupe() { if [ "$1" = up ]; then "$program" "$@" "${flags[@]}"; else "$program" "$@"; fi; }
%s
export -p | { grep _TOKEN= || true; } >"$1"
`

// followGuide runs each block of the guide on the host that its first line names.
func (n *network) followGuide() {
	t := n.t
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(filepath.Join(root, "docs/operate/wireguard.md"))
	if err != nil {
		t.Fatal(err)
	}
	variables := filepath.Join(t.TempDir(), "variables")
	for i, step := range e2e.Steps(string(page)) {
		h := n.hosts[strings.Fields(step.Commands)[2]]
		step.Run(t, func() (string, error) {
			ctx, cancel := context.WithTimeout(t.Context(), e2e.Timeout)
			defer cancel()
			c := h.Command(ctx, "bash", append([]string{"-c", fmt.Sprintf(session, step.Commands), "bash", variables, filepath.Join(root, "bin/troupe")}, h.UpFlags()...)...)
			c.Env, c.WaitDelay = h.TroupeCommand(ctx).Env, e2e.Timeout
			out, err := c.CombinedOutput()
			return string(out), err
		})
		if i == 0 { // the lab has no registry, so the other nodes get the image through the mesh
			h.Troupe("image", "push", lab.Image(t, "nginx"))
		}
	}
}

// lostDuring sends datagrams between two pods while f runs, and returns how many did not return.
func (n *network) lostDuring(from, to corev1.Pod, f func()) (lost, sent int) {
	t := n.t
	var server net.PacketConn
	var client net.Conn
	if err := n.inPod(to)(func() (err error) { server, err = net.ListenPacket("udp", to.Status.PodIP+":0"); return err }); err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	if err := n.inPod(from)(func() (err error) { client, err = net.Dial("udp", server.LocalAddr().String()); return err }); err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	go func() {
		for buffer := make([]byte, 1); ; {
			_, source, err := server.ReadFrom(buffer)
			if err != nil {
				return
			}
			_, _ = server.WriteTo(buffer, source) // the client counts a failure
		}
	}()
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for tick := time.Tick(10 * time.Millisecond); ctx.Err() == nil; <-tick {
			sent++
			_, _ = client.Write([]byte{0}) // the read fails too
			_ = client.SetReadDeadline(time.Now().Add(3 * time.Second))
			if _, err := client.Read(make([]byte, 1)); err != nil {
				lost++
			}
		}
	}()
	f()
	stop()
	<-done
	return lost, sent
}

func podOn(pods []corev1.Pod, node string) corev1.Pod {
	for _, p := range pods {
		if p.Spec.NodeName == node {
			return p
		}
	}
	panic("no pod is on node " + node)
}

// TestThreeSites follows docs/operate/wireguard.md with a public server (vps), a public relay, and nodes behind
// NAT at home and in an office. It then checks the cluster's features and its recovery from failures across that
// mesh.
func TestThreeSites(t *testing.T) {
	t.Parallel()
	n := newNetwork(t, lab.SlowElections)
	vps := n.host("vps", n.internet)
	n.addSites()
	home, office, relay := n.host("home", n.home.Switch), n.host("office", n.office.Switch), n.host("relay", n.internet)
	// The guide joins these four nodes, and publishes the nginx Deployment web through an Ingress.
	n.followGuide()
	up(t, n.host("home2", n.home.Switch), "--join", vps.JoinToken("node"))
	// Nodes of one site connect over their LAN, where home has 192.168.1.2. 51820 is WireGuard's port.
	if path := waitPath(t, vps, "home2", "home", "direct"); path.Endpoint != "192.168.1.2:51820" || path.RoundTrip == nil || path.HandshakeAge == nil {
		t.Errorf("the path between neighbours is %v", path)
	}
	// Both public nodes could relay between the sites, but a worker is preferred to a server.
	waitPath(t, vps, "home", "office", "via relay")
	// Each node gets a pod with the label app=peer. plainTextPackets counts the packets on the switches in which those
	// pods' traffic is readable (sites_test.go).
	pods := n.startPeers(vps)
	if packets := n.plainTextPackets(pods, n.internet, n.home.Switch, n.office.Switch); packets > 0 {
		t.Errorf("%d packets show the payload", packets)
	}

	t.Log("Services, policies, logs, exec, metrics and volume moves")
	atHome, inOffice := podOn(pods, "home"), podOn(pods, "office")
	vps.Troupe("expose", "deployment", "web", "--name=public", "--type=NodePort", "--port=80", `--overrides={"spec":{"ports":[{"port":80,"nodePort":30080}]}}`)
	e2e.WaitHTTP(t, office, "http://"+relay.Addr.String()+":30080/")
	e2e.WaitOutput(t, vps, "listens on 8080", "logs", atHome.Name)
	e2e.WaitOutput(t, vps, "nginx version", "exec", "deployment/web", "--", "sh", "-c", "nginx -v 2>&1")
	e2e.WaitOutput(t, vps, "office", "top", "nodes")
	// The office needs a relay for two peers, home and home2.
	e2e.WaitOutput(t, vps, `troupe_wireguard_paths{kind="relayed"} 2`, "get", "--raw", "/api/v1/nodes/office/proxy/metrics")
	if addresses := vps.Troupe("get", "ingress", "web", "-o", "jsonpath={.status}"); strings.Contains(addresses, "10.244.") || !strings.Contains(addresses, vps.Addr.String()) {
		t.Errorf("the Ingress has the addresses %s", addresses)
	}
	vps.TroupeIn(`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: peers}, spec: {podSelector: {matchLabels: {app: peer}}, ingress: [{from: [{podSelector: {matchLabels: {app: peer}}}]}]}}`, "apply", "-f", "-")
	lab.Eventually(t, e2e.Timeout, "the policy keeps another node out", func() error {
		if _, err := e2e.Get(office, "http://"+atHome.Status.PodIP+":8080/"); err == nil {
			return fmt.Errorf("%s still responds", atHome.Name)
		}
		return n.exchange(inOffice, atHome)
	})
	moveVolume(t, vps, "home", "office")

	t.Log("agents restart")
	lost, sent := n.lostDuring(atHome, inOffice, func() {
		for _, h := range []*lab.Host{relay, home} {
			h.Kill()
			up(t, h)
		}
	})
	if lost > 0 {
		t.Errorf("%d of %d datagrams were lost while agents restarted", lost, sent)
	}

	t.Log("a NAT changes its address, and the relay dies")
	n.office.Reconnect()
	n.exchangeAll([]corev1.Pod{atHome, inOffice})
	relay.Reboot()
	waitPath(t, vps, "home", "office", "via vps")
	n.exchangeAll([]corev1.Pod{atHome, inOffice})

	t.Log("all nodes lose their power; the workers return first")
	for h := range maps.Values(n.hosts) {
		h.Reboot()
	}
	for _, name := range []string{"relay", "home", "office", "home2"} {
		n.hosts[name].TryUp("--wait=1s") // without a leader, the node is not Ready
	}
	lab.Eventually(t, e2e.Timeout, "home reaches the office without a leader", func() error {
		return exec(t, home, "bash", "-c", "exec 3<>/dev/tcp/"+inOffice.Status.HostIP+"/7420")
	})
	up(t, vps)
	lab.Eventually(t, e2e.Timeout, "the pods exchange data again", func() error {
		pods = e2e.WaitReady(t, vps, "peer", len(n.hosts))
		return n.exchange(podOn(pods, "home2"), podOn(pods, "office"))
	})
	e2e.WaitHTTP(t, office, "http://"+vps.Addr.String()+"/")

	t.Log("a clone is refused, and a deleted node loses its key")
	// A clone is a second host with a copy of a node's keys and saved state.
	clone := lab.NewHost(t, lab.Options{Name: "home", Switch: n.office.Switch})
	home.Exec("sh", "-c", `mkdir -p "$1" && cd "$0" && cp -a pki feed seeds.json mesh.json "$1"`, home.Data, clone.Data)
	expectUpFails(t, clone, nil, "node home is already running")
	vps.Troupe("delete", "node", "office")
	lab.Eventually(t, e2e.Timeout, "the deleted node reaches no other", func() error {
		if exec(t, office, "bash", "-c", "exec 3<>/dev/tcp/"+podOn(pods, "vps").Status.HostIP+"/7420") == nil {
			return fmt.Errorf("it reaches %s", vps.Name)
		}
		return nil
	})
	n.hosts["home2"].Troupe("leave", "--data-dir", n.hosts["home2"].Data, "--run-dir", n.hosts["home2"].Run)
}

// exec runs a command that should take no time.
func exec(t *testing.T, h *lab.Host, name string, args ...string) error {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	return h.Command(ctx, name, args...).Run()
}

func moveVolume(t *testing.T, server *lab.Host, from, to string) {
	server.TroupeIn(`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}}`, "apply", "-f", "-")
	run := func(name, node, script string) {
		server.TroupeIn(fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: %s}, spec: {restartPolicy: Never, nodeSelector: {kubernetes.io/hostname: %s},
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}],
  containers: [{name: c, image: nginx, command: [sh, -c, %q], volumeMounts: [{name: data, mountPath: /data}]}]}}`, name, node, script), "apply", "-f", "-")
		e2e.WaitPod(t, server, name, "has succeeded", e2e.InPhase(corev1.PodSucceeded))
		server.Troupe("delete", "pod", name)
	}
	run("write", from, "echo moved >/data/file")
	server.Troupe("volume", "move", "data", "--to", to)
	run("read", to, `read text </data/file && [ "$text" = moved ]`)
}
