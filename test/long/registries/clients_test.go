//go:build integration && long

package registries_test

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const pullTimeout = 20 * time.Minute

// client is Troupe or containerd's CRI.
type client interface {
	// startPulls pulls images concurrently. wait fails the test unless they all succeed.
	startPulls(u user, images ...string) (wait func())
}

func pull(c client, u user, images ...string) {
	wait := c.startPulls(u, images...)
	wait()
}

// cri is the installed containerd with the default settings of its CRI plugin.
type cri struct {
	*site
	images runtimeapi.ImageServiceClient
}

func (s *site) startCRI() *cri {
	dir := s.t.TempDir()
	socket := filepath.Join(s.host.Dir, "cri.sock")
	config := fmt.Sprintf(`version = 2
root = "%[1]s/root"
state = "%[1]s/state"
disabled_plugins = ["io.containerd.internal.v1.opt"] # it writes to /opt
[plugins."io.containerd.grpc.v1.cri"]
cni = {conf_dir = "%[1]s/cni"}
registry = {config_path = %[2]q}
`, dir, s.certsDir)
	s.startDaemon("containerd", "--address", socket, "--config", writeFile(s.t, dir, "config.toml", config))
	connection := must.Get(grpc.NewClient("unix://"+socket, grpc.WithTransportCredentials(insecure.NewCredentials())))(s.t)
	s.t.Cleanup(func() { connection.Close() })
	c := &cri{s, runtimeapi.NewImageServiceClient(connection)}
	lab.Eventually(s.t, e2e.Timeout, "the CRI plugin responds", func() error {
		_, err := c.images.ListImages(e2e.RequestContext(s.t), &runtimeapi.ListImagesRequest{})
		return err
	})
	return c
}

func (c *cri) startPulls(u user, images ...string) (wait func()) {
	var pulls errgroup.Group
	for _, name := range images {
		request := &runtimeapi.PullImageRequest{Image: &runtimeapi.ImageSpec{Image: name}}
		if u != anonymous {
			request.Auth = &runtimeapi.AuthConfig{Username: string(u), Password: password}
		}
		pulls.Go(func() error {
			ctx, cancel := context.WithTimeout(c.t.Context(), pullTimeout)
			defer cancel()
			_, err := c.images.PullImage(ctx, request)
			return err
		})
	}
	return func() { must.Succeed(c.t, pulls.Wait()) }
}

// node is a single-node cluster that pulls images by running pods. Each user has a namespace.
type node struct {
	*site
	pods int
}

func (s *site) startNode(flags ...string) *node {
	s.host.Options.Flags = append(s.host.Options.Flags, flags...)
	s.host.Up()
	return &node{site: s}
}

func dockerConfig(address string, u user) string {
	return fmt.Sprintf(`{"auths": {%q: {"username": %q, "password": %q}}}`, address, u, password)
}

// createPods returns the host with the user's namespace selected, and the name of a pod for each image.
func (n *node) createPods(u user, images ...string) (tenant *lab.Host, pods []string) {
	tenant = n.host.For(n.t)
	tenant.Namespace = cmp.Or(string(u), "anonymous")
	manifests := []string{fmt.Sprintf("apiVersion: v1\nkind: Namespace\nmetadata: {name: %s}", tenant.Namespace)}
	for _, name := range images {
		n.pods++
		pod := fmt.Sprintf("pod-%d", n.pods)
		spec := []string{"restartPolicy: Never"}
		if u != anonymous {
			address, _, _ := strings.Cut(name, "/")
			manifests = append(manifests, fmt.Sprintf(`apiVersion: v1
kind: Secret
metadata: {name: %s}
type: kubernetes.io/dockerconfigjson
stringData: {.dockerconfigjson: %q}`, pod, dockerConfig(address, u)))
			spec = append(spec, "imagePullSecrets: [{name: "+pod+"}]")
		}
		manifests = append(manifests, e2e.PodManifest(pod, name, nil, spec...))
		pods = append(pods, pod)
	}
	tenant.TroupeIn(strings.Join(manifests, "\n---\n"), "apply", "-f", "-")
	return tenant, pods
}

func (n *node) startPulls(u user, images ...string) (wait func()) {
	tenant, pods := n.createPods(u, images...)
	return func() {
		for _, name := range pods {
			if pod := n.awaitOutcome(tenant, name); pod.Status.Phase != corev1.PodSucceeded {
				n.t.Fatalf("pod %s did not verify its image: %s", name, e2e.ContainerStates(pod))
			}
		}
	}
}

// expectRefusal fails the test unless the user's pull fails with an error that contains cause.
func (n *node) expectRefusal(u user, name, cause string) {
	n.t.Helper()
	tenant, pods := n.createPods(u, name)
	pod := n.awaitOutcome(tenant, pods[0])
	if message := pullError(pod); !strings.Contains(message, cause) {
		n.t.Errorf("user %q, image %s: phase %s and pull error %q, want an error with %q", u, name, pod.Status.Phase, message, cause)
	}
	tenant.Troupe("delete", "pod", pod.Name)
}

// awaitOutcome returns a pod once it has finished, or its pull has failed.
func (n *node) awaitOutcome(tenant *lab.Host, name string) (pod *corev1.Pod) {
	lab.Eventually(n.t, pullTimeout, "pod "+name+" finishes", func() error {
		pod = e2e.Pod(n.t, tenant, name)
		finished := pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
		if !finished && pullError(pod) == "" {
			return fmt.Errorf("containers %s", e2e.ContainerStates(pod))
		}
		return nil
	})
	return pod
}

func pullError(pod *corev1.Pod) string {
	for _, status := range pod.Status.ContainerStatuses {
		if w := status.State.Waiting; w != nil && (w.Reason == "ErrImagePull" || w.Reason == "ImagePullBackOff") {
			return w.Message
		}
	}
	return ""
}
