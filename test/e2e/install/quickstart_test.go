//go:build integration

package install_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

var (
	stepHost    = regexp.MustCompile(`^# on (?:the )?(\w+)\n`)
	joinSecrets = regexp.MustCompile(`sha256//(\S+) -H 'Troupe-Token: (\w+)'`)
	remoteLine  = regexp.MustCompile(`(?m)^ssh root@10\.0\.0\.1 (.*) >`)
)

const disconnectMark = "<!-- test: disconnect n1 -->"

// TestQuickStart runs the commands of docs/start/quickstart.md on a host with systemd, and then those of
// docs/start/three-servers.md, which add two such hosts and a laptop, and disconnect the first host. The hosts reach no
// registry, so they have the pages' public image already. The laptop has stand-ins for ssh and for Docker. The reader's
// own app is replaced by a test server, which responds with "host: POD".
func TestQuickStart(t *testing.T) {
	t.Parallel()
	root := must.Get(lab.Root())(t)
	page := func(name string) string {
		return string(must.Get(os.ReadFile(filepath.Join(root, "docs", "start", name)))(t))
	}
	connected, disconnected, found := strings.Cut(page("three-servers.md"), disconnectMark)
	if !found {
		t.Fatalf("three-servers.md lacks %s", disconnectMark)
	}
	r := &reader{t: t, hosts: quickStartHosts(t, root)}
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := r.hosts["n1"].try("sh", "-c", "troupe why -A; troupe get events -A; journalctl --no-pager -n 40 -u troupe")
			t.Logf("n1:\n%s", out)
		}
	})
	n1 := r.hosts["n1"]
	nginx := func() string { return n1.run("pgrep", "-f", "^nginx: master") }
	began := time.Now()
	const failAnActor = "\n## 4. Make an actor fail\n"
	beforeFailure, fromFailure, found := strings.Cut(page("quickstart.md"), failAnActor)
	if !found {
		t.Fatalf("quickstart.md lacks the heading %q", failAnActor)
	}
	r.follow(beforeFailure)
	firstNginx := nginx()
	r.follow(fromFailure)
	t.Logf("the quick start has %d commands", r.commands)
	r.follow(connected)
	r.hosts["laptop"].run("ip", "link", "set", "to-n1", "down")
	r.follow(disconnected)
	if !strings.Contains(r.printed, "host: web-") {
		t.Errorf("the page must end with the application's response, got %q", r.printed)
	}
	t.Logf("%d commands in %s", r.commands, time.Since(began).Round(time.Second))

	// The first node has kept its pod, and would come back after a reboot with its settings.
	if now := nginx(); now != firstNginx {
		t.Errorf("nginx on n1 has the process ID %s, want %s as before its actor failed and the cluster grew", now, firstNginx)
	}
	n1.run("systemctl", "is-enabled", "troupe")
	n1.run("grep", "-x", `advertise: "10.0.0.1"`, "/etc/troupe/agent.yaml")

	n2 := r.hosts["n2"]
	agent := n2.agentPID()
	if out := n2.run("troupe", "up", "--detach", "--max-pods", "50"); n2.agentPID() == agent || !strings.Contains(out, "to apply --max-pods") {
		t.Errorf("a changed flag must restart the service: %s", out)
	}
	if out, err := n2.try("troupe", "up", "--detach", "--advertise", "10.0.0.2", "--port", "7420", "--authentication-config", "/missing"); err == nil || !strings.Contains(out, "previous settings again") {
		t.Errorf("a flag with which the service fails: %v: %s", err, out)
	}
	// "troupe up" saves its flags in the configuration file, but must not keep those of the failed attempt.
	if config := n2.run("grep", "-v", "^#", "/etc/troupe/agent.yaml"); config != "maxPods: 50" {
		t.Errorf("the configuration is %q", config)
	}
	n2.waitServiceState("active")

	// A failed join leaves nothing behind, so that it can be repeated.
	n3 := r.hosts["n3"]
	r.hosts["laptop"].run("ip", "link", "set", "to-n1", "up")
	n3.run("troupe", "down", "--purge")
	var token string
	lab.Eventually(t, e2e.Timeout, "the other two servers create a token", func() (err error) {
		token, err = n2.try("sh", "-c", "troupe token create --role node 2>/dev/null")
		return err
	})
	if out, err := n3.try("troupe", "up", "--detach", "--join", token, "--name", "n2"); err == nil || !strings.Contains(out, `node "n2" belongs to another host`) {
		t.Errorf("a name that is taken: %v: %s", err, out)
	}
	n3.run("sh", "-euc", `test "$(systemctl is-active troupe)" != active; test ! -e /var/lib/troupe/journal; test -z "$(grep -v '^#' /etc/troupe/agent.yaml)"`)
}

// quickStartHosts boots the page's hosts. The laptop has the bridge that connects them.
func quickStartHosts(t *testing.T, root string) map[string]*machine {
	laptop := newMachine(t)
	laptop.boot()
	laptop.run("sh", "-euc", "ip link add lan type bridge; ip address add 10.0.0.100/24 dev lan; ip link set lan up; systemctl stop containerd")
	hosts := map[string]*machine{"laptop": laptop}
	outside := func(env []string, command ...string) {
		t.Helper()
		c := exec.Command(command[0], command[1:]...)
		c.Env = append(os.Environ(), env...)
		if out, err := c.CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", command, err, out)
		}
	}
	for i, name := range []string{"n1", "n2", "n3"} {
		m := newMachine(t)
		m.boot()
		hosts[name] = m
		outside(nil, "ip", "link", "add", "to-"+name, "netns", laptop.init, "type", "veth", "peer", "name", "eth0", "netns", m.init)
		outside(nil, "cp", "-L", lab.Image(t, "nginx"), filepath.Join(m.dir, "media", "nginx.tar"))
		laptop.run("ip", "link", "set", "to-"+name, "master", "lan", "up")
		m.run("sh", "-euc", fmt.Sprintf(`hostname %s
ip address add 10.0.0.%d/24 dev eth0; ip link set eth0 up; ip route add default via 10.0.0.100
ctr -n troupe images import /media/nginx.tar`, name, i+1))
	}
	dist := filepath.Join(laptop.dir, "media", "dist")
	outside([]string{"VERSION=0.0.1", "FORMATS=archive installer", "FROM=" + filepath.Join(root, "bin")}, filepath.Join(root, "deploy", "release"), dist)
	outside(nil, "cp", "-rl", dist, filepath.Join(hosts["n1"].dir, "media"))
	outside(nil, "cp", "-L", lab.Image(t, "troupe-test"), filepath.Join(laptop.dir, "media", "web.tar"))
	laptop.run("sh", "-euc", `cd /usr/local/bin
printf '#!/bin/sh\ntest "$1" = save && exec cat /media/web.tar\n' >docker
printf '#!/bin/sh\nexec cat /media/ssh-output\n' >ssh
chmod +x docker ssh`)
	return hosts
}

// reader types the page's commands.
type reader struct {
	t        *testing.T
	hosts    map[string]*machine
	secrets  []string // the match of joinSecrets in the last output that had one
	printed  string   // the last output
	commands int
}

func (r *reader) follow(page string) {
	for _, s := range e2e.Steps(page) {
		m := r.hosts["n1"] // unless the block names its host
		if host := stepHost.FindStringSubmatch(s.Commands); host != nil {
			if m = r.hosts[host[1]]; m == nil {
				r.t.Fatalf("the block names an unknown host:\n%s", s.Commands)
			}
			s.Commands = strings.TrimPrefix(s.Commands, host[0])
		}
		r.commands += strings.Count(s.Commands, "\n")
		if r.secrets != nil {
			s.Commands = strings.NewReplacer("HASH", r.secrets[1], "TOKEN", r.secrets[2]).Replace(s.Commands)
		}
		if remote := remoteLine.FindStringSubmatch(s.Commands); remote != nil {
			if err := os.WriteFile(filepath.Join(m.dir, "media", "ssh-output"), []byte(r.hosts["n1"].run("sh", "-c", remote[1])), 0o600); err != nil {
				r.t.Fatal(err)
			}
		}
		r.printed = s.Run(r.t, func() (string, error) {
			return m.try("timeout", "180", "bash", "-c", "set -aeo pipefail; cd /media; touch variables; . ./variables\n"+s.Commands+"export -p >variables")
		})
		if secrets := joinSecrets.FindStringSubmatch(r.printed); secrets != nil {
			r.secrets = secrets
		}
	}
}
