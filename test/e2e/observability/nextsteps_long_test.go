//go:build integration && long

package observability_test

import (
	"fmt"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
)

// Each pod is broken in one way. The diagnostic command "troupe why" must print the cause, and then the matching
// advice. The Secret db lacks the key password, and nothing listens at 127.0.0.1:1.
func TestTheNextStepIsSpecificToTheCause(t *testing.T) {
	t.Parallel()
	h := e2e.Shared(t)
	h.Troupe("create", "secret", "generic", "db", "--from-literal", "user=a")
	const sleeper = `image: busybox, command: [sleep, "600"], `
	cases := map[string]struct{ container, cause, step string }{
		"registry": {`image: "127.0.0.1:1/app:1"`, "cannot pull", "Check the registry's host name"},
		"never":    {`image: absent, imagePullPolicy: Never`, "not present", "Set imagePullPolicy"},
		"name":     {`image: "App:TAG:1"`, "cannot get its image", "Write the image as"},
		"object":   {sleeper + `envFrom: [{configMapRef: {name: settings}}]`, "not found", "Create settings in the namespace"},
		"variable": {sleeper + `env: [{name: A, valueFrom: {secretKeyRef: {name: db, key: password}}}]`, "password", "Add the key to db"},
		"file":     {sleeper + `volumeMounts: [{name: db, mountPath: /db}]`, "password", "Add the key to db"},
		"root":     {sleeper + `securityContext: {runAsNonRoot: true}`, "runAsNonRoot", "Set securityContext.runAsUser"},
		"hook":     {sleeper + `lifecycle: {postStart: {exec: {command: [cat, /absent]}}}`, "No such file", "Correct the postStart hook"},
		"liveness": {sleeper + `livenessProbe: {exec: {command: ["false"]}, periodSeconds: 1}`, "liveness probe", "If the app works, correct the liveness probe"},
		"daemon":   {`image: busybox, command: ["true"]`, "code 0", "Run the server in the foreground"},
		"memory":   {`image: busybox, command: [dd, if=/dev/zero, of=/dev/null, bs=200M, count=1], resources: {limits: {memory: 32Mi}}`, "OOMKilled", "Raise the container's memory limit"},
	}
	for name, c := range cases {
		h.TroupeIn(fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  terminationGracePeriodSeconds: 1
  volumes: [{name: db, secret: {secretName: db, items: [{key: password, path: password}]}}]
  containers: [{name: c, %s}]`, name, c.container), "apply", "-f", "-")
	}
	for name, c := range cases {
		why(t, h, "pod "+name, c.cause, "next step: "+c.step)
	}
}
