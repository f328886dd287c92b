// Command play starts a three-node cluster for experiments, and removes it on SIGINT or SIGTERM. It
// needs root and the output of "make build consul images".
package main

import (
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/troupe-sh/troupe/test/lab"
)

func main() {
	if !lab.Outside(os.Stderr, play) {
		os.Exit(1)
	}
}

const (
	nodes   = 3
	scripts = ".cache/lab" // in the repository; holds a shell script for each node
)

func play(t lab.TB) {
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGINT, syscall.SIGTERM)
	root, err := lab.Root()
	if err != nil {
		t.Fatalf("%v", err)
	}
	dir := filepath.Join(root, scripts)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatalf("%v", err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	t.Logf("Starting %d nodes, a switch between them, and Consul.", nodes)
	c := lab.StartCluster(t, nodes, 0)
	t.Logf("\nConsul at %s reports these healthy members of the service troupe-%s:", c.Consul.Address, lab.ClusterName)
	for _, m := range c.Consul.WaitForMembers(t, c.Hosts...) {
		t.Logf("%s  %s  %s", m.Node, m.Address, m.Roles)
	}
	t.Logf("\nLoading the images.")
	for _, h := range c.Hosts {
		h.LoadImages("example-nginx", "busybox")
		script := filepath.Join(dir, h.Name)
		if err := os.WriteFile(script, []byte(h.Shell(filepath.Join(root, "bin"))), 0o755); err != nil {
			t.Fatalf("%v", err)
		}
		t.Logf("%s  %s   open a shell: %s/%s", h.Name, h.Addr, scripts, h.Name)
	}
	t.Logf(`
In a shell, "troupe" and "kubectl" talk to that node's agent:

  troupe members
  troupe apply -f examples/nginx/nginx.yaml
  troupe get pods -o wide -w

The images nginx and busybox are loaded. Ctrl-C here stops the lab.`)
	<-stop
	fmt.Fprintln(os.Stderr, "\nStopping the lab.")
}
