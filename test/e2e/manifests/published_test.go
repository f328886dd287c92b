//go:build integration && published

package manifests_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab/manifests"
)

// Kubernetes' published examples run without edits, on stand-in images. apply and outcome are in
// manifests_test.go. The map here has the commands that create each manifest's prerequisites.
func TestPublishedManifestsRunUnchanged(t *testing.T) {
	t.Parallel()
	dir := manifests.Published(t)
	h := e2e.Start(t, "busybox", "debian", "perl", "nginx", "redis", "stress", "hello-app", "node-hello",
		"update-demo-kitten", "update-demo-nautilus", "hpa-example",
		"gb-frontend", "gb-frontend-slave", "gb-frontend-replica", "gb-redisslave", "gb-redis-follower", "cassandra", "liveness", "goproxy", "etcd")
	h.Troupe("label", "node", h.Name, "disktype=ssd")
	apply(t, h, "Published", dir, published, map[string][]string{
		"cpu-request-limit.yaml":     {"create namespace cpu-example"},
		"memory-request-limit.yaml":  {"create namespace mem-example"},
		"pod-configmap-envFrom.yaml": {"apply -f " + dir + "/configmaps.yaml"},
		"pod-configmap-volume.yaml":  {"apply -f " + dir + "/configmaps.yaml"},
		"secret-pod.yaml":            {"apply -f " + dir + "/secret.yaml"},
		"secret-envars-pod.yaml":     {"apply -f " + dir + "/secret.yaml"},
		"projected.yaml":             {"create secret generic user --from-literal=username=admin", "create secret generic pass --from-literal=password=1f2d1e2e67df"},
	})
}

// published maps the accepted published manifests (see test/results/manifests.md) to the expected states of their pods.
// {} means no pods, and {{}} one running pod. In an outcome, n is the number of pods, page is a text that the first pod
// serves at port, log is a text in its log, and exec maps commands to their output. The texts come from the manifest or
// from its stand-in image (test/lab/images/images.go).
var published = map[string][]outcome{
	"namespace-dev.yaml":               {},
	"configmaps.yaml":                  {},
	"secret.yaml":                      {},
	"cassandra-service.yaml":           {},
	"frontend-service.yaml":            {},
	"guestbook-frontend-service.yaml":  {},
	"meteor-service.json":              {},
	"nginx-service.yaml":               {},
	"nginx-svc.yaml":                   {},
	"redis-follower-service.yaml":      {},
	"redis-leader-service.yaml":        {},
	"redis-master-service.yaml":        {},
	"redis-slave-service.yaml":         {},
	"limit-mem-cpu-container.yaml":     {},
	"quota-mem-cpu.yaml":               {},
	"hpa-rs.yaml":                      {},
	"pv-volume.yaml":                   {},
	"pv-claim.yaml":                    {},
	"pv-pod.yaml":                      {{becomes: unschedulable}}, // its PVC's volume would be in the host's /mnt
	"web.yaml":                         {{n: 2}},
	"cronjob.yaml":                     {{becomes: succeeded, log: "Hello from the Kubernetes cluster"}},
	"job.yaml":                         {{becomes: succeeded, log: "3.14159265358979323846"}},
	"replication.yaml":                 {{n: 3, port: 80, page: welcome}},
	"nginx-deployment.yaml":            {{n: 3, port: 80, page: welcome}},
	"deployment-update.yaml":           {{n: 2, port: 80, page: welcome}},
	"pod.yaml":                         {{port: 80, page: welcome}},
	"simple-pod.yaml":                  {{port: 80, page: welcome}},
	"pod-nginx.yaml":                   {{port: 80, page: welcome}},
	"pod-nginx-required-affinity.yaml": {{port: 80, page: welcome}},
	"pod-with-toleration.yaml":         {{port: 80, page: welcome}},
	// It also prints KUBERNETES_PORT, which is unset without the Service, so it keeps exiting with code 1.
	"commands.yaml":               {{log: "command-demo", becomes: restarted}},
	"counter-pod.yaml":            {{log: "1: "}},
	"cpu-request-limit.yaml":      {{}},
	"memory-request-limit.yaml":   {{log: "took 157286400 bytes"}},
	"dapi-envars-pod.yaml":        {{log: "dapi-envars-fieldref"}},
	"dnsutils.yaml":               {{}},
	"envars.yaml":                 {{port: 8080, page: "Hello, world!"}},
	"qos-pod.yaml":                {{port: 80, page: welcome, becomes: ofClass(corev1.PodQOSGuaranteed)}},
	"exec-liveness.yaml":          {{}},
	"http-liveness.yaml":          {{becomes: restarted}}, // it reports healthy for 10 s
	"tcp-liveness-readiness.yaml": {{port: 8080, page: "goproxy"}},
	"grpc-liveness.yaml":          {{log: "serving"}},
	"lifecycle-events.yaml":       {{port: 80, page: welcome}},
	"pod-configmap-envFrom.yaml":  {{becomes: succeeded}}, // its shell does not print a name like special.how
	"pod-configmap-volume.yaml":   {{becomes: succeeded, log: "special.how"}},
	"secret-pod.yaml":             {{exec: map[string]string{"cat /etc/secret-volume/username": "my-app"}}},
	"secret-envars-pod.yaml":      {{exec: map[string]string{"printenv SECRET_PASSWORD": "39528$vdg7Jb"}}},
	"projected.yaml":              {{exec: map[string]string{"cat /projected-volume/username": "admin"}}},
	"init-containers.yaml": {{becomes: func(p *corev1.Pod) error {
		// Its init container needs the internet, which tests cannot reach.
		if s := p.Status.InitContainerStatuses; p.Status.Phase != corev1.PodPending || len(s) == 0 || s[0].RestartCount == 0 {
			return fmt.Errorf("phase %s, %s", p.Status.Phase, e2e.ContainerStates(p))
		}
		return nil
	}}},
	"redis.yaml":              {{log: "Ready to accept connections"}},
	"security-context.yaml":   {{port: 8080, page: "Hello Kubernetes!"}},
	"security-context-4.yaml": {{port: 8080, page: "Hello, world!"}},
	"two-container-pod.yaml": {{becomes: func(p *corev1.Pod) error {
		for _, c := range p.Status.ContainerStatuses {
			if c.Name == "nginx-container" && !c.Ready || c.Name == "debian-container" && c.RestartCount == 0 {
				return fmt.Errorf("%s", e2e.ContainerStates(p))
			}
		}
		return nil
	}}},
	"cassandra-controller.yaml":      {{n: 2, port: 9042, page: "cassandra"}},
	"frontend-controller.yaml":       {{n: 3, port: 80, page: "Guestbook"}},
	"kitten-rc.yaml":                 {{port: 80, page: "kitten"}},
	"nautilus-rc.yaml":               {{n: 2, port: 80, page: "nautilus"}},
	"redis-master-controller.yaml":   {{log: "Ready to accept connections"}},
	"redis-slave-controller.yaml":    {{n: 2, log: "Ready to accept connections"}},
	"frontend.yaml":                  {{n: 3, port: 80, page: "Guestbook"}},
	"frontend-deployment.yaml":       {{n: 3, port: 80, page: "Guestbook"}},
	"guestbook-all-in-one.yaml":      {{pod: "frontend", n: 3, port: 80, page: "Guestbook"}, {pod: "redis", n: 3, log: "Ready to accept connections"}},
	"php-apache.yaml":                {{port: 80, page: "OK!"}},
	"redis-follower-deployment.yaml": {{n: 2, log: "Ready to accept connections"}},
	"redis-leader-deployment.yaml": {{becomes: func(p *corev1.Pod) error {
		// It names its image by a digest, which is in no archive, and no test reaches the registry.
		if s := p.Status.ContainerStatuses; p.Status.Phase != corev1.PodPending || len(s) == 0 ||
			s[0].State.Waiting == nil || s[0].State.Waiting.Reason != "ImagePullBackOff" {
			return fmt.Errorf("phase %s, %s", p.Status.Phase, e2e.ContainerStates(p))
		}
		return nil
	}}},
}
