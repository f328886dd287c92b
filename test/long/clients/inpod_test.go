//go:build integration

package clients_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
)

// reporterPod runs testdata/in_pod.py. Its role allows it to follow pods and to write one ConfigMap.
const reporterPod = `
apiVersion: v1
kind: ServiceAccount
metadata: {name: reporter}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: reporter}
rules:
- {apiGroups: [""], resources: [pods], verbs: [get, list, watch]}
- {apiGroups: [""], resources: [pods/log], verbs: [get]}
- {apiGroups: [""], resources: [configmaps], resourceNames: [report], verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reporter}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: reporter}
subjects: [{kind: ServiceAccount, name: reporter, namespace: team}]
---
apiVersion: v1
kind: Pod
metadata: {name: reporter}
spec:
  serviceAccountName: reporter
  restartPolicy: Never
  securityContext: {runAsUser: 65534}
  volumes: [{name: script, configMap: {name: script}}]
  containers:
  - name: python
    image: python-clients:1
    command: [python3, /script/in_pod.py, --verbose]
    volumeMounts: [{name: script, mountPath: /script}]
`

// TestPythonInPodWithNarrowRole runs both Python libraries with a pod's service account.
func TestPythonInPodWithNarrowRole(t *testing.T) {
	t.Parallel()
	h := startWithLargeImage(t, "python-clients")
	h.Troupe("create", "namespace", "team")
	h.Namespace = "team"
	h.Troupe("create", "configmap", "script", "--from-file", "testdata/in_pod.py")
	h.Troupe("create", "configmap", "report")
	h.TroupeIn(reporterPod, "apply", "-f", "-")

	if pod := e2e.WaitPod(t, h, "reporter", "has finished", hasFinished); pod.Status.Phase != corev1.PodSucceeded {
		t.Fatalf("the script failed:\n%s", h.Troupe("logs", "reporter"))
	}
	if got, want := h.Troupe("get", "configmap", "report", "-o", "jsonpath={.data}"), `{"kr8s":"reporter","official":"reporter"}`; got != want {
		t.Errorf("the report is %s, want %s", got, want)
	}
}

func hasFinished(p *corev1.Pod) bool {
	return p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
}
