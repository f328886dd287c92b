//go:build integration && long

package storage_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// privateApp has a private image in an init container, and a cluster image. Its pod is not ready if /data/broken
// existed when it started.
const privateApp = `apiVersion: apps/v1
kind: StatefulSet
metadata: {name: app}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      terminationGracePeriodSeconds: 1
      imagePullSecrets: [{name: login}]
      initContainers: [{name: sidecar, image: "far.test/private:1", args: [serve], restartPolicy: Always}]
      containers:
      - name: c
        image: busybox:1.28
        args: [sh, -c, "sleep 2; test -e /data/broken || touch /ready; exec sleep 3600"]
        readinessProbe: {exec: {command: [test, -e, /ready]}, periodSeconds: 1, timeoutSeconds: 10}
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}}]
`

func TestMoveFetchesImagesFirstAndDrainAwaitsTheApp(t *testing.T) {
	t.Parallel()
	certs := t.TempDir()
	c := e2e.NewCluster(t, "--certs-dir", certs)
	c.Containerd = nil // a shared containerd would already have the layers
	c.Start(1, 1)
	s := volumeHost{c.Hosts[0], t}
	registry, login := s.ShareRegistry(certs, "far.test"), container.Auth{Username: "user", Password: "word"}
	e2e.PushImage(t, registry, "private:1", "troupe-test")
	registry.Require("private", login)
	s.Troupe("create", "secret", "docker-registry", "login", "--docker-server=far.test", "--docker-username=user", "--docker-password=word")
	s.LoadImages("busybox")
	s.Troupe("cordon", "m2")
	s.apply(privateApp)
	original := e2e.WaitReady(t, s.Host, "app", 1)[0]
	s.Troupe("uncordon", "m2")
	stillRuns := func() error {
		if p := e2e.Pod(t, s.Host, "app-0"); p.UID != original.UID || p.DeletionTimestamp != nil {
			return errors.New("the pod was stopped")
		}
		return nil
	}

	t.Log("a move fails without downtime if the target cannot pull")
	registry.Require("private", container.Auth{Username: "user", Password: "changed"})
	s.expectStderr("volume move data-app-0 --to m2", 1, "image far.test/private:1", "the PVC is unchanged")
	must.Succeed(t, stillRuns())
	registry.Require("private", login)

	t.Log("the pod runs while the registry is slow")
	release := registry.Hold()
	defer release()
	before := registry.Asked(http.MethodGet, "/blobs/")
	drain := e2e.StartTerminal(t, s.TroupeCommand(t.Context(), "drain", "m1", "--move-volumes"))
	lab.Eventually(t, e2e.Timeout, "the target pulls", func() error {
		if registry.Asked(http.MethodGet, "/blobs/") == before {
			return errors.New("the registry has no new request")
		}
		return nil
	})
	lab.Never(t, 3*time.Second, "the pod stops during the pull", stillRuns)
	release()
	drain.Expect("pod default/app-0 is ready")
	drain.ExpectSuccess()
	moved := e2e.Pod(t, s.Host, "app-0")
	if moved.Spec.NodeName != "m2" || !e2e.IsReady(moved) {
		t.Errorf("after the drain, the pod is on %q with %s; want it ready on m2", moved.Spec.NodeName, e2e.ContainerStates(moved))
	}
	events := s.Troupe("get", "events", "--field-selector=involvedObject.uid="+string(moved.UID))
	if strings.Contains(events, "Pulling") || !strings.Contains(events, "already present") {
		t.Errorf("want the new pod to find its images on the node:\n%s", events)
	}

	t.Log("a drain names the app that does not come back, and does not wait for one that was already broken")
	s.Troupe("exec", "app-0", "-c", "c", "--", "touch", "/data/broken")
	s.Troupe("uncordon", "m1")
	s.expectStderr("drain m2 --move-volumes --timeout=30s", 1, "pod default/app-0 is not ready")
	s.Troupe("uncordon", "m2")
	s.expectStderr("drain m1 --move-volumes", 0, "was not ready before its move")
}
