package guarantees

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
)

const (
	databaseClaim = "data"
	databasePort  = 30379
	webReplicas   = 2
)

const databaseObjects = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, annotations: {%s}}
spec: {accessModes: [ReadWriteOncePod], resources: {requests: {storage: 64Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: redis}
spec: {type: NodePort, selector: {app: redis}, ports: [{port: 6379, nodePort: %d}]}
`

const redisContainer = `{name: redis, image: "troupe.example/redis:7", volumeMounts: [{name: data, mountPath: /data}],
  args: [redis-server, --protected-mode, "no", --appendonly, "yes", --appendfsync, always]}`

// atMostOnce returns a StatefulSet whose pod writes heartbeats. The arguments add to the pod's spec.
func (c *cluster) atMostOnce(name, nodeSelector, container, volume string) string {
	return fmt.Sprintf(`---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: %[1]s}
spec: {selector: {matchLabels: {app: %[1]s}}, template: {
  metadata: {labels: {app: %[1]s}, annotations: {troupe.sh/at-most-once: "true"}},
  spec: {terminationGracePeriodSeconds: 1, nodeSelector: {%[2]s},
    containers: [{name: heartbeat, image: busybox, imagePullPolicy: IfNotPresent, command: [sh, -c, %[5]q, /heartbeats/%[1]s],
      volumeMounts: [{name: heartbeats, mountPath: /heartbeats}]}, %[3]s],
    volumes: [{name: heartbeats, hostPath: {path: %[6]q}}, %[4]s]}}}
`, name, nodeSelector, container, volume, heartbeatScript, c.heartbeats)
}

// deployWorkloads starts a site, a database, and an at-most-once pod on each node.
func (c *cluster) deployWorkloads() {
	c.nodes[0].LoadImages("busybox", "troupe-test", "example-redis")
	annotations := ""
	if c.has(standby) {
		annotations = "troupe.sh/failover-after: 1s" // it applies only to pods that start later
	}
	manifest := e2e.WebManifest(webReplicas, "troupe-test") + "---" + fmt.Sprintf(databaseObjects, annotations, databasePort) +
		c.atMostOnce("redis", "", redisContainer, "{name: data, persistentVolumeClaim: {claimName: data}}")
	for _, n := range c.podNodes() {
		manifest += c.atMostOnce(pinnedTo(n), "kubernetes.io/hostname: "+n.Name, "", "")
	}
	c.apply(manifest)
	c.troupe("create", "ingress", "web", "--rule=/*=web:80")
}

// pinnedTo names the at-most-once workload that runs only on n.
func pinnedTo(n *node) string { return "pinned-" + n.Name }

// awaitPods waits until the pods of deployWorkloads are ready, and returns their addresses and containers.
func (c *cluster) awaitPods() (pods map[string]string) {
	c.t.Helper()
	c.eventually("guarantee 5: all pods are ready", func() error {
		list, err := c.nodes[0].api.CoreV1().Pods("default").List(e2e.RequestContext(c.t), metav1.ListOptions{LabelSelector: "app!=sleeper"})
		if err != nil {
			return err
		}
		pods = map[string]string{}
		for _, p := range list.Items {
			if p.Status.Phase == corev1.PodFailed { // an evicted pod stays beside its replacement
				continue
			}
			if !e2e.IsReady(&p) || p.DeletionTimestamp != nil {
				return fmt.Errorf("pod %s on %q is %s: %s", p.Name, p.Spec.NodeName, p.Status.Phase, e2e.ContainerStates(&p))
			}
			pods[p.Name] = fmt.Sprint(p.Spec.NodeName, p.Status.PodIPs)
			for _, status := range p.Status.ContainerStatuses {
				pods[p.Name] += fmt.Sprintf(" %s (%d restarts)", status.ContainerID, status.RestartCount)
			}
		}
		if want := webReplicas + 1 + len(c.podNodes()); len(pods) != want {
			return fmt.Errorf("want %d pods, got %v", want, pods)
		}
		return nil
	})
	return pods
}
