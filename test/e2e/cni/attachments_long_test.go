//go:build integration && long

package cni_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const lanNetwork = `apiVersion: k8s.cni.cncf.io/v1
kind: NetworkAttachmentDefinition
metadata: {name: lan, namespace: %s}
spec:
  config: |
    {"cniVersion": "1.0.0", "type": "macvlan", "master": "eth0", "capabilities": {"ips": true}, "ipam": {"type": "static"}}
`

const lanPod = `apiVersion: v1
kind: Pod
metadata:
  name: %s
  annotations: {k8s.v1.cni.cncf.io/networks: '[{"name": "lan", "namespace": "kube-system", "ips": ["%s/%d"]}]'}
spec:
  nodeName: %s
  terminationGracePeriodSeconds: 1
  containers: [{name: c, image: "troupe-test:1", args: [serve]}]
`

const lanTenant = `apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: all}
rules: [{apiGroups: ["*"], resources: ["*"], verbs: ["*"]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: tenant}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: all}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: tenant}]
`

// Troupe implements Multus's NetworkAttachmentDefinition. A tenant with every permission in its namespace can
// neither define a network nor use another namespace's, until an administrator shares it.
func TestAPodOnAWorkerGetsItsOwnLANAddress(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 1, 1, "--cni-bin-dir", "/usr/lib/cni") // one server and one worker
	server, worker := c.Hosts[0], c.Hosts[1]
	worker.LoadImages("troupe-test")
	// The client is a host on the nodes' LAN, and addr is an unused address there. The pod that gets addr responds on
	// port 8080 with its own name.
	client, addr := e2e.OutsideClient(t, worker), c.Net.Next()
	pod := func(name string) string { return fmt.Sprintf(lanPod, name, addr, c.Net.Prefix.Bits(), worker.Name) }
	root, err := lab.Root()
	if err != nil {
		t.Fatal(err)
	}

	server.TroupeIn(pod("before"), "apply", "-f", "-") // without the CRD, the annotation is ignored
	e2e.WaitPod(t, server, "before", "is ready", e2e.IsReady)
	before := e2e.ContainerID(e2e.Pod(t, server, "before"))
	server.Troupe("apply", "-f", filepath.Join(root, "deploy", "network-attachments.yaml"))
	server.Troupe("wait", "--for=condition=Established", "crd/network-attachment-definitions.k8s.cni.cncf.io")
	server.TroupeIn(fmt.Sprintf(lanNetwork, "kube-system")+"---\n"+lanTenant, "apply", "-f", "-")

	for manifest, want := range map[string]string{
		fmt.Sprintf(lanNetwork, "default"): "ask a cluster administrator",
		pod("web"):                         "the network kube-system/lan does not exist, or the namespace default is not allowed to use it",
	} {
		if _, stderr, code := server.TryTroupe(manifest, "--as", "tenant", "create", "-f", "-"); code == 0 || !strings.Contains(stderr, want) {
			t.Fatalf("the tenant got %d %s, want %s", code, stderr, want)
		}
	}

	server.Troupe("annotate", "-n", "kube-system", "net-attach-def", "lan", "troupe.sh/share-network-with=default")
	server.TroupeIn(pod("web"), "--as", "tenant", "create", "-f", "-")
	if body := e2e.WaitHTTP(t, client, e2e.URL(addr, 8080)); !strings.Contains(body, "web") {
		t.Errorf("the LAN address responds with %q", body)
	}

	worker.Kill()
	worker.Up()
	e2e.WaitHTTP(t, client, e2e.URL(addr, 8080))
	server.Troupe("delete", "pod", "web")
	if _, err := e2e.Get(client, e2e.URL(addr, 8080)); err == nil {
		t.Error("the LAN address outlasts its pod")
	}
	if p := e2e.Pod(t, server, "before"); !e2e.IsReady(p) || e2e.ContainerID(p) != before {
		t.Errorf("the pod that ran before the CRD has changed: %s", e2e.ContainerStates(p))
	}
	server.Troupe("delete", "crd", "network-attachment-definitions.k8s.cni.cncf.io") // with its definitions
}
