//go:build integration && long

package storage_test

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/test/e2e"
)

// loadSeededImage loads seeded:1, whose /seed has a file and a device node. It is healthy while /tmp/state is "ok".
// Its base image has the user app (1000), the group extra (2002) and /home, but no /absent.
func (s volumeHost) loadSeededImage() {
	image, err := suite.BusyboxImage(v1.Config{Healthcheck: &v1.HealthConfig{
		Test: []string{"CMD-SHELL", `[ "$(cat /tmp/state)" = ok ] && [ $$ -gt 0 ]`}, Interval: time.Second, Retries: 1,
	}})
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	if err = errors.Join(err,
		w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: "seed/", Mode: 0o750, Uid: 1000, Gid: 1001}),
		w.WriteHeader(&tar.Header{Name: "seed/file", Mode: 0o640, Uid: 1000, Gid: 7}),
		w.WriteHeader(&tar.Header{Typeflag: tar.TypeChar, Name: "seed/null", Devmajor: 1, Devminor: 3}), w.Close()); err == nil {
		image, err = mutate.AppendLayers(image, static.NewLayer(layer.Bytes(), types.DockerUncompressedLayer))
	}
	archive := filepath.Join(s.t.TempDir(), "image.tar")
	if err == nil {
		err = tarball.WriteToFile(archive, name.MustParseReference("seeded:1"), image)
	}
	if err != nil {
		s.t.Fatal(err)
	}
	s.Troupe("image", "load", archive)
}

const (
	aliasedService = `---
apiVersion: v1
kind: Service
metadata: {name: app, annotations: {troupe.sh/dns-aliases: 1st_App.test}}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: app}}
`
	// dockerLikePod looks up its own alias once, as its first action.
	dockerLikePod = `---
apiVersion: v1
kind: Pod
metadata:
  name: app
  labels: {app: app}
  annotations: {troupe.sh/fill-from-image: "seed,absent,host", troupe.sh/image-healthcheck: c, troupe.sh/run-as: "c=app:extra"}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsNonRoot: true}
  containers:
  - name: c
    image: seeded:1
    command: [sh, -c, "nslookup -type=a 1st_App.test.default.svc.cluster.local >/tmp/lookup; exec sleep 3600"]
    volumeMounts: [{name: seed, mountPath: /seed}, {name: absent, mountPath: /absent}, {name: host, mountPath: /home}]
  volumes:
  - {name: seed, persistentVolumeClaim: {claimName: seed}}
  - {name: absent, persistentVolumeClaim: {claimName: absent}}
  - {name: host, persistentVolumeClaim: {claimName: host}}
`
	classAndHostVolume = `---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: reserved}
provisioner: troupe.sh/local
parameters: {thin: "false"}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: host}
spec: {storageClassName: host, accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: %q}}
`
)

func thinClaim(name, size string, more ...string) string {
	return strings.Replace(claim(name, size, more...), "metadata: {", `metadata: {annotations: {troupe.sh/thin: "true"}, `, 1)
}

// expectThin checks the node's record of the PVC's disk.
func (s volumeHost) expectThin(claim string, want bool) {
	disk := s.waitVolume(claim, "has a disk", func(v listedVolume) bool { return v.Path != "" })
	if record := s.Exec("cat", filepath.Join(disk.Path, "../../disk.json")); strings.Contains(record, `"thin":true`) != want {
		s.t.Errorf("want thin=%t for PVC %s, got %s", want, claim, record)
	}
}

// The annotations that "troupe compose" sets work with a plain apply, and weaken no restriction. The subtests share
// one pod.
func TestDockerCompatibilityAnnotations(t *testing.T) {
	t.Parallel()
	s := volumeHost{e2e.Start(t), t}
	s.loadSeededImage()
	s.apply(fmt.Sprintf(classAndHostVolume, t.TempDir()), aliasedService,
		thinClaim("seed", "100Gi"), thinClaim("absent", "16Mi", "storageClassName: reserved"), claim("host", "1Gi", "storageClassName: host"), dockerLikePod)
	started := e2e.WaitPod(t, s.Host, "app", "runs", e2e.InPhase(corev1.PodRunning))
	s.subtest("the user and the alias", func(s volumeHost) {
		s.waitPodOutput("1000 2002.", "app", "echo $(id -u) $(id -G).")
		s.waitPodOutput(started.Status.PodIP, "app", "cat /tmp/lookup")
	})
	s.subtest("only built-in volumes are filled", func(s volumeHost) {
		// The device node /seed/null is not copied. The hostPath volume at /home stays empty, so the shell prints the
		// pattern unexpanded.
		s.waitPodOutput("/seed 1000:1001 750 /seed/file 1000:7 640 /absent 0:0 755", "app", "stat -c '%n %u:%g %a' /seed /seed/* /absent")
		s.waitPodOutput("/home/*", "app", "echo /home/*")
	})
	s.subtest("the StorageClass can forbid thin volumes", func(s volumeHost) {
		s.expectThin("seed", true)
		s.expectThin("absent", false)
	})
	s.subtest("a restore creates a thin PVC for a thin volume's backup", func(s volumeHost) {
		s.Troupe("volume", "repository", "default", t.TempDir())
		for source, thin := range map[string]bool{"seed": true, "absent": false} {
			s.Troupe("volume", "backup", source)
			s.Troupe("volume", "restore", source+"-copy", "--of", source)
			s.expectThin(source+"-copy", thin)
		}
	})
	s.subtest("an undeleted PVC stays thin when its disk is replaced", func(s volumeHost) {
		s.Troupe("delete", "pvc", "seed-copy")
		s.waitOutput("Released", "get", "pv")
		s.Troupe("volume", "undelete", "seed-copy")
		s.waitOutput("Bound", "get", "pvc", "seed-copy")
		s.Troupe("volume", "restore", "seed-copy", "--of", "seed")
		s.expectThin("seed-copy", true)
	})
	s.subtest("the HEALTHCHECK decides readiness, also after an agent restart", func(s volumeHost) {
		if e2e.IsReady(started) {
			s.t.Error("the pod was ready before its HEALTHCHECK passed")
		}
		s.waitPodOutput("ok", "app", "echo ok | tee /tmp/state")
		e2e.WaitPod(s.t, s.Host, "app", "is ready", e2e.IsReady)
		s.Kill()
		s.Up()
		s.waitPodOutput("bad", "app", "echo bad | tee /tmp/state")
		unready := e2e.WaitPod(s.t, s.Host, "app", "is not ready", func(p *corev1.Pod) bool { return !e2e.IsReady(p) })
		s.waitOutput("readiness probe", "why", "pod", "app")
		if e2e.ContainerID(unready) != e2e.ContainerID(started) {
			s.t.Error("the container was restarted")
		}
	})
	s.subtest("runAsNonRoot applies to the named user", func(s volumeHost) {
		s.apply(strings.NewReplacer("name: app", "name: root", "app:extra", "root").Replace(dockerLikePod))
		s.waitOutput("would run as user 0", "why", "pod", "root")
	})
	s.subtest("the pod accepts a debug container", func(s volumeHost) {
		s.Troupe("debug", "app", "--image", "seeded:1", "--", "true")
	})
	s.subtest("invalid values are rejected", func(s volumeHost) {
		for _, c := range []struct{ object, annotation, want string }{
			{"pod/app", "run-as=app", "must be CONTAINER=USER"},
			{"pod/app", "image-healthcheck=true", "one of the pod's containers"},
			{"pod/app", "fill-from-image=other", "a writable PVC"},
			{"service/app", "dns-aliases=*.test", "must be a DNS name"},
			{"service/app", "dns-aliases=" + strings.Repeat("a,", 33), "at most 32"},
			{"pvc/seed", "thin=yes", `must be "true" or "false"`},
		} {
			s.expectFailure(c.want, "annotate", "--overwrite", c.object, "troupe.sh/"+c.annotation)
		}
	})
}
