//go:build integration && long

package cluster_test

import (
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

// startCounter appends a dot to a file on its PVC at each start, and logs the file.
const startCounter = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: starts}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: counter}
spec:
  nodeSelector: {kubernetes.io/hostname: worker}
  terminationGracePeriodSeconds: 1
  volumes: [{name: data, persistentVolumeClaim: {claimName: starts}}]
  containers:
  - name: c
    image: busybox:1.28
    imagePullPolicy: Never
    command: [sh, -c, 'printf . >>/data/starts; echo "starts$(cat /data/starts)"; exec httpd -f -p 8080 -h /data']
    volumeMounts: [{name: data, mountPath: /data}]
`

func TestANewTokenBringsBackADeletedWorkerWithItsVolumes(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name        string
		serverFlags []string
		rotateCA    bool
	}{
		{name: "plain"},
		{name: "WireGuard", serverFlags: []string{"--wireguard"}},
		{name: "a missed CA rotation", rotateCA: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := e2e.NewCluster(t)
			server, worker := c.Host("server"), c.Host("worker")
			server.Options.Flags = append(server.Options.Flags, test.serverFlags...)
			server.Up()
			c.Hosts = append(c.Hosts, server)
			c.Invite(worker, "node")
			worker.Up()
			worker.LoadImages("busybox")
			server.TroupeIn(startCounter, "apply", "-f", "-")
			e2e.WaitOutput(t, server, "starts.", "logs", "counter")
			machineID := func() string {
				return server.Troupe("get", "node", worker.Name, "-o", `jsonpath={.metadata.annotations.troupe\.sh/machine-id}`)
			}
			revoked := machineID()

			worker.Down()
			server.Troupe("delete", "node", worker.Name)
			server.Troupe("delete", "pod", "counter", "--force", "--ignore-not-found")
			if test.rotateCA {
				server.Troupe("ca", "rotate")
				server.Troupe("ca", "finish", "--force")
			}
			other := c.Host("other") // it can take the worker's pod CIDR
			c.Invite(other, "node")
			other.Up()

			c.Invite(worker, "node")
			mustRefuse(t, worker, []string{"--name", "renamed"}, "this host is node worker")
			worker.Up()
			if machineID() == revoked {
				t.Error("the revoked key is valid again")
			}
			server.TroupeIn(startCounter, "apply", "-f", "-")
			pod := e2e.WaitPod(t, server, "counter", "is Ready", e2e.IsReady)
			if got := e2e.WaitHTTP(t, server, "http://"+pod.Status.PodIP+":8080/starts"); got != ".." {
				t.Errorf("the volume has %q, want a dot for each of two starts", got)
			}
		})
	}
}
