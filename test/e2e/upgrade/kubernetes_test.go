//go:build integration && long

package upgrade_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/troupe-sh/troupe/api/kubeversion"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// versionedObjects are kinds whose defaults or fields differ between Kubernetes 1.36 and 1.37.
const versionedObjects = `
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: %[1]s, labels: {test: versioned}}, spec: {replicas: 0, selector: {matchLabels: {app: %[1]s}},
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 2}},
  template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: c, image: busybox}]}}}}
---
{apiVersion: v1, kind: PodTemplate, metadata: {name: %[1]s, labels: {test: versioned}}, template: {spec: {containers: [{name: c, image: busybox}],
  volumes: [{name: v, projected: {sources: [{clusterTrustBundle: {name: roots, path: roots.pem}}]}}]}}}
---
{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: %[1]s, labels: {test: versioned}},
  spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: %[1]s}}}
`

// createVersionedObjects creates versionedObjects, and waits until their controllers have written a status.
func createVersionedObjects(t *testing.T, h *lab.Host, name string) {
	t.Helper()
	h.TroupeIn(fmt.Sprintf(versionedObjects, name), "create", "-f", "-")
	e2e.WaitOutput(t, h, "ScalingDisabled", "get", "hpa", name, "-o", "jsonpath={.status.conditions[*].reason}")
	e2e.WaitOutput(t, h, "1", "get", "statefulset", name, "-o", "jsonpath={.status.observedGeneration}")
}

// storedObjects returns the objects as the server h decodes them, and the resources and APIServices that it lists.
func storedObjects(h *lab.Host) string {
	var all strings.Builder
	for _, path := range []string{"/apis/apps/v1/statefulsets", "/api/v1/podtemplates", "/apis/autoscaling/v2/horizontalpodautoscalers"} {
		_, items, _ := strings.Cut(h.Troupe("get", "--raw", path+"?pretty=true"), `"items"`) // without the list's version
		all.WriteString(items)
	}
	return all.String() + h.Troupe("api-resources", "-o", "name") + h.Troupe("get", "apiservices", "-o", "name")
}

func emulatedVersion(t *testing.T, h *lab.Host) string {
	t.Helper()
	info, err := h.Client().Discovery().ServerVersion()
	if err != nil {
		t.Fatal(err)
	}
	return info.EmulationMajor + "." + info.EmulationMinor
}

// crashOn makes the next new agent of h exit at its start. It needs a release with [lab.CrashesIfMarked].
func crashOn(t *testing.T, h *lab.Host) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(h.Prefix(), lab.CrashMark), nil, 0o644); err != nil {
		t.Fatal(err)
	}
}

// TestCrossingAKubernetesVersion takes three servers and a worker under load from an older release to one that
// crashes halfway, back, to this release, and to its Kubernetes version. No container restarts, and no request fails.
// Until "troupe upgrade --confirm", upgraded servers emulate the older Kubernetes version, so that a downgrade loses no
// field. kubeversion.Oldest is the older release's version, and Latest is this one's. Hosts[3] is the worker m4,
// which is upgraded last. check verifies the pods and requests of startLoad (commandcluster_test.go).
func TestCrossingAKubernetesVersion(t *testing.T) {
	t.Parallel()
	old := lab.NewReleaseOf(t, previousKubernetes(t), "1.0.0", lab.NoDefect)
	c := startInstalledCluster(t, lab.SlowFailureDetection, func(h *lab.Host) { h.Install(old) })
	first, servers := c.Hosts[0], c.Hosts[:3]
	laptop := newLaptop(t, c)
	check := startLoad(t, c, laptop)
	createVersionedObjects(t, first, "before")
	original := storedObjects(first)

	t.Log("a release crashes on the worker, after the servers have kept it")
	crashOn(t, c.Hosts[3])
	expectFailure(t, laptop, upgradeCommand(t, lab.NewRelease(t, "1.1.0", lab.CrashesIfMarked), "--min-ready=1s"), "rolled back", "stopped after 3 of 4")
	expectFailure(t, laptop, []string{"upgrade", "--confirm"}, "finished their upgrade: m4;")
	if got := emulatedVersion(t, first); got != kubeversion.Oldest.String() {
		t.Errorf("the upgraded server behaves as Kubernetes %s", got)
	}
	if diff := cmp.Diff(original, storedObjects(first)); diff != "" {
		t.Errorf("the upgrade has changed objects or resources:\n%s", diff)
	}
	createVersionedObjects(t, first, "emulated")
	emulated := storedObjects(first)

	t.Log("the older release reads every field")
	laptop.Troupe(upgradeCommand(t, old, "--min-ready=1s")...)
	if diff := cmp.Diff(emulated, storedObjects(first)); diff != "" {
		t.Errorf("the downgrade has changed objects or resources:\n%s", diff)
	}

	t.Log("the confirmation switches all servers, and ends the downgrade")
	laptop.Troupe(upgradeCommand(t, lab.NewRelease(t, "1.2.0", lab.NoDefect), "--min-ready=1s")...)
	e2e.WaitOutput(t, first, "KubernetesUnconfirmed", "why", "--cluster", "-o", "json")
	laptop.Troupe("upgrade", "--confirm")
	for _, h := range servers {
		if got := emulatedVersion(t, h); got != kubeversion.Latest.String() {
			t.Errorf("after the confirmation, %s behaves as Kubernetes %s", h.Name, got)
		}
		// Each server must now serve the newer version's APIs.
		e2e.WaitOutput(t, h, "kube-apiserver-serving", "get", "--raw", "/apis/certificates.k8s.io/v1/clustertrustbundles")
		h.Troupe("get", "--raw", "/apis/metrics.k8s.io/v1")
	}
	createVersionedObjects(t, first, "confirmed")
	if got := first.Troupe("get", "statefulset", "confirmed", "-o", "jsonpath={.spec.updateStrategy.rollingUpdate.maxUnavailable}"); got != "2" {
		t.Errorf("a new StatefulSet has maxUnavailable %q, want 2", got)
	}
	expectFailure(t, laptop, upgradeCommand(t, old), kubeversion.Latest.Feature(), "stopped after 0 of 4")
	for _, h := range c.Hosts {
		startPod(t, first, h.Name)
	}
	check()
}

// TestJoiningServersTakeTheClustersKubernetesVersion joins a server to an upgraded cluster and to a new one. install
// switches a node to this checkout's programs (previous_test.go). The upgrade is not confirmed, so that cluster stays
// at the older version and still admits the older release.
func TestJoiningServersTakeTheClustersKubernetesVersion(t *testing.T) {
	t.Parallel()
	for want, programs := range map[kubeversion.Minor]string{kubeversion.Oldest: previousKubernetes(t), kubeversion.Latest: current} {
		t.Run(want.String(), func(t *testing.T) {
			c := lab.NewClusterWithoutConsul(t)
			c.Settings = lab.SlowFailureDetection
			first, second := c.Host("m1"), c.Host("m2")
			first.Options.Programs = programs
			first.Up()
			c.Hosts = append(c.Hosts, first)
			install(first, current)
			c.Invite(second, "server")
			second.Up()
			for _, h := range []*lab.Host{first, second} {
				if got := emulatedVersion(t, h); got != want.String() {
					t.Errorf("%s behaves as Kubernetes %s, want %s", h.Name, got, want)
				}
			}

			outdated := c.Host("m3")
			outdated.Options.Programs = previousKubernetes(t)
			c.Invite(outdated, "node")
			_, stderr, code := outdated.TryUp()
			if refused := code != 0 && strings.Contains(stderr, "too old for this cluster's Kubernetes"); refused != (want == kubeversion.Latest) {
				t.Errorf("the older release joined with exit code %d: %s", code, stderr)
			}
		})
	}
}
