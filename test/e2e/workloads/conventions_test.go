//go:build integration

package workloads_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The cluster follows the conventions on which charts, dashboards and operators rely.
func TestKubernetesConventions(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)

	t.Run("nodes have the beta labels", func(t *testing.T) {
		h.TroupeIn(e2e.PodManifest("old", "troupe-test", nil, "nodeSelector: {beta.kubernetes.io/os: linux}"), "apply", "-f", "-")
		e2e.WaitPod(t, h, "old", "is ready", e2e.IsReady)
	})

	t.Run("events come from known sources", func(t *testing.T) {
		for source, reason := range map[string]string{"default-scheduler": "Scheduled", "kubelet": "Started"} {
			lab.Eventually(t, e2e.Timeout, "an event of "+source, func() error {
				if out := h.Troupe("get", "events", "--field-selector", "involvedObject.name=old,source="+source, "-o", "jsonpath={.items[*].reason}"); !strings.Contains(out, reason) {
					return fmt.Errorf("%q", out)
				}
				return nil
			})
		}
	})

	t.Run("a node rejects a pod that does not fit", func(t *testing.T) {
		big := strings.Replace(e2e.PodManifest("big", "troupe-test", nil, "nodeName: "+h.Name), "{name: c,", "{name: c, resources: {requests: {cpu: 900}},", 1)
		h.TroupeIn(big, "apply", "-f", "-")
		p := e2e.WaitPod(t, h, "big", "has failed", func(p *corev1.Pod) bool { return p.Status.Phase == corev1.PodFailed })
		// As kubelet does, the message gives the 900 CPUs in millicores.
		if p.Status.Reason != "OutOfcpu" || !strings.Contains(p.Status.Message, "requested: 900000") {
			t.Errorf("want OutOfcpu with the requested amount, got %s: %s", p.Status.Reason, p.Status.Message)
		}
		if out := h.Troupe("get", "pod", "big"); !strings.Contains(out, "OutOfcpu") {
			t.Errorf("get does not show OutOfcpu:\n%s", out)
		}
	})

	t.Run("a terminating namespace deletes pods before ConfigMaps", func(t *testing.T) {
		h.Troupe("create", "namespace", "closing")
		h.Troupe("create", "configmap", "settings", "-n", "closing", "--from-literal=a=b")
		h.TroupeIn(e2e.PodManifest("last", "troupe-test", nil), "apply", "-n", "closing", "-f", "-")
		h.Troupe("wait", "--for=condition=Ready", "pod/last", "-n", "closing", "--timeout=30s")
		h.Troupe("patch", "pod", "last", "-n", "closing", "-p", `{"metadata":{"finalizers":["example.org/wait"]}}`)
		h.Troupe("delete", "namespace", "closing", "--wait=false")
		lab.Eventually(t, e2e.Timeout, "the namespace says what it waits for", func() error {
			out := h.Troupe("get", "namespace", "closing", "-o", "jsonpath={.status.conditions[*].message}")
			if !strings.Contains(out, "pods. has 1 resource instances") {
				return fmt.Errorf("%q", out)
			}
			return nil
		})
		if out := h.Troupe("get", "configmap", "settings", "-n", "closing", "-o", "jsonpath={.metadata.deletionTimestamp}{.data.a}"); out != "b" {
			t.Errorf("the ConfigMap must be untouched while the pod exists: %q", out)
		}
		h.Troupe("patch", "pod", "last", "-n", "closing", "--type=merge", "-p", `{"metadata":{"finalizers":null}}`)
		h.Troupe("wait", "--for=delete", "namespace/closing", "--timeout="+(30*time.Second).String())
	})
}
