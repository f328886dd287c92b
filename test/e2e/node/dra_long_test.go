//go:build integration && long

package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// draDriver runs Kubernetes' test driver with two devices, and has a class and a claim template for them. Its arguments
// are its name, its node, that node's kubelet directory and the CDI directory. The driver has a file in the CDI directory
// for each prepared claim.
const draDriver = `---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: %[1]s}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: %[1]s}
rules:
- {apiGroups: [resource.k8s.io], resources: [resourceslices], verbs: [get, list, watch, create, update, delete]}
- {apiGroups: [resource.k8s.io], resources: [resourceclaims], verbs: [get]}
- {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: %[1]s}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: %[1]s}
subjects: [{kind: ServiceAccount, name: %[1]s, namespace: default}]
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: %[1]s}
spec: {selectors: [{cel: {expression: 'device.driver == "%[1]s.example.com"'}}]}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: %[1]s}
spec:
  spec:
    devices:
      requests: [{name: device, exactly: {deviceClassName: %[1]s}}]
      config: [{opaque: {driver: %[1]s.example.com, parameters: {kind: %[1]s}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: %[1]s-driver}
spec:
  nodeName: %[2]s
  serviceAccountName: %[1]s
  shareProcessNamespace: true
  terminationGracePeriodSeconds: 2
  volumes:
  - {name: registry, hostPath: {path: %[3]s/plugins_registry}}
  - {name: plugins, hostPath: {path: %[3]s/plugins/%[1]s.example.com, type: DirectoryOrCreate}}
  - {name: cdi, hostPath: {path: %[4]s}}
  containers:
  - name: c
    image: dra-test-driver:1
    args: [kubelet-plugin, --drivername=%[1]s.example.com, --node-name=%[2]s, --num-devices=2, --datadir=%[3]s/plugins]
    volumeMounts:
    - {name: registry, mountPath: /var/lib/kubelet/plugins_registry}
    - {name: plugins, mountPath: %[3]s/plugins/%[1]s.example.com}
    - {name: cdi, mountPath: /var/run/cdi}
`

// claimant returns a pod with a claim from the template of a driver.
func claimant(name, driver string) string {
	return e2e.ShellPodManifest(name, "echo has $user_kind.", "resources: {claims: [{name: device}]}") +
		"  resourceClaims: [{name: device, resourceClaimTemplateName: " + driver + "}]\n"
}

// allocatedDevices returns each allocation as POD=DEVICE, sorted.
func allocatedDevices(t *testing.T, h *lab.Host) (all []string) {
	t.Helper()
	for _, claim := range must.Get(h.Client().ResourceV1().ResourceClaims("default").List(t.Context(), metav1.ListOptions{}))(t).Items {
		if a := claim.Status.Allocation; a != nil {
			all = append(all, claim.OwnerReferences[0].Name+"="+a.Devices.Results[0].Device)
		}
	}
	slices.Sort(all)
	return all
}

// The drivers run on a worker, which has only a node's permissions.
func TestDynamicResourceAllocation(t *testing.T) {
	t.Parallel()
	cdiDir := t.TempDir()
	c := e2e.NewCluster(t, "--cdi-dirs", cdiDir)
	c.Containerd = nil // each host runs its own, which its reboot stops
	c.Start(3, 1)
	worker := c.Hosts[3]
	worker.LoadImages("troupe-test", "dra-test-driver")
	leader := c.Leader(c.Hosts[0])
	h := c.Hosts[slices.IndexFunc(c.Hosts, func(server *lab.Host) bool { return server != leader })]
	apply := func(manifests ...string) { h.TroupeIn(strings.Join(manifests, ""), "apply", "-f", "-") }
	specs := func(driver string) []string { return must.Get(filepath.Glob(filepath.Join(cdiDir, driver+"*")))(t) }
	waitPrepared := func(driver string, want int) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, fmt.Sprintf("%s has %d prepared claims", driver, want), func() error {
			if got := specs(driver); len(got) != want {
				return fmt.Errorf("its CDI specs are %v", got)
			}
			return nil
		})
	}

	t.Log("a pod waits for its driver, and each device goes to one pod")
	apply(claimant("a", "gpu"))
	e2e.WaitOutput(t, h, `resourceclaimtemplate "gpu" not found`, "why", "pod/a")
	for _, driver := range []string{"gpu", "nic"} {
		apply(fmt.Sprintf(draDriver, driver, worker.Name, worker.KubeletDir(), cdiDir))
	}
	apply(claimant("b", "gpu"))
	e2e.WaitOutput(t, h, "has gpu.", "logs", "a")
	e2e.WaitOutput(t, h, "has gpu.", "logs", "b")
	apply(claimant("c", "gpu"))
	e2e.WaitOutput(t, h, "has the devices for its ResourceClaims in use", "why", "pod/c")
	before := allocatedDevices(t, h)

	t.Log("claims survive a new leader, an agent restart and a reboot")
	leader.Kill()
	leader.Up()
	running := e2e.ContainerID(e2e.Pod(t, h, "a"))
	worker.Kill()
	worker.Up()
	e2e.WaitOutput(t, h, "is ready", "why", "pod/a")
	if now := e2e.ContainerID(e2e.Pod(t, h, "a")); now != running {
		t.Errorf("the agent's restart replaced the container %s with %s", running, now)
	}
	worker.Reboot()
	for _, spec := range specs("gpu") { // /var/run/cdi is a tmpfs
		if err := os.Remove(spec); err != nil {
			t.Fatal(err)
		}
	}
	worker.Up()
	waitPrepared("gpu", 2)
	e2e.WaitPod(t, h, "a", "runs again", func(p *corev1.Pod) bool { return e2e.IsReady(p) && e2e.ContainerID(p) != running })
	e2e.WaitOutput(t, h, "has gpu.", "logs", "a")
	if after := allocatedDevices(t, h); !slices.Equal(after, before) {
		t.Fatalf("the allocations changed from %v to %v", before, after)
	}

	t.Log("a hung driver holds up only its own pods")
	e2e.WaitPod(t, h, "nic-driver", "is ready", e2e.IsReady)
	apply(claimant("first", "nic"))
	e2e.WaitOutput(t, h, "has nic.", "logs", "first")
	h.Troupe("exec", "nic-driver", "--", "killall", "-STOP", "dra-test-driver")
	apply(claimant("hung", "nic"))
	e2e.WaitOutput(t, h, "its devices", "why", "pod/hung")
	h.Troupe("delete", "pod", "a")
	e2e.WaitOutput(t, h, "has gpu.", "logs", "c")
	h.Troupe("exec", "nic-driver", "--", "killall", "-CONT", "dra-test-driver")
	e2e.WaitOutput(t, h, "has nic.", "logs", "hung")

	t.Log("a taint evicts the pods that use its devices")
	apply(`{apiVersion: resource.k8s.io/v1, kind: DeviceTaintRule, metadata: {name: nic},
		spec: {deviceSelector: {driver: nic.example.com}, taint: {key: example.com/broken, effect: NoExecute}}}`)
	e2e.WaitDeleted(t, h, "first")
	e2e.WaitDeleted(t, h, "hung")
	waitPrepared("nic", 0)

	t.Log("the devices of a pod that was deleted while its node was off are unprepared")
	deleted, kept := string(e2e.Pod(t, h, "b").UID), string(e2e.Pod(t, h, "c").UID)
	worker.Reboot()
	h.Troupe("delete", "pod", "b", "--force", "--grace-period=0")
	worker.Up()
	// The restarted driver has forgotten its CDI specs, so only the DRA manager's checkpoint shows the result.
	checkpoint := filepath.Join(worker.KubeletDir(), "plugins", "troupe.sh~devices", "dra_manager_state")
	lab.Eventually(t, e2e.Timeout, "only the remaining pod has a prepared claim", func() error {
		if text := string(must.Get(os.ReadFile(checkpoint))(t)); strings.Contains(text, deleted) || !strings.Contains(text, kept) {
			return fmt.Errorf("the checkpoint is %s", text)
		}
		return nil
	})

	t.Log("the slices of a removed driver are deleted")
	h.Troupe("delete", "pod", "nic-driver")
	lab.Eventually(t, e2e.Timeout, "only the remaining driver has a slice", func() error {
		if drivers := h.Troupe("get", "resourceslices", "-o", "jsonpath={.items[*].spec.driver}"); drivers != "gpu.example.com" {
			return fmt.Errorf("the slices are of %q", drivers)
		}
		return nil
	})
}
