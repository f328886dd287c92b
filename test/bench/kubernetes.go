package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/cgroup"
	runtime "github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/test/lab"
)

// prebuiltKubernetes is the environment variable that names a directory with Kubernetes'
// programs, which the benchmarks then do not build.
const prebuiltKubernetes = "TROUPE_BENCH_KUBERNETES"

// upstream is upstream Kubernetes, running on a lab host.
type upstream struct {
	*lab.Host
	config *rest.Config
	client *kubernetes.Clientset
	stop   func()
}

// repositoryPath returns the absolute path of a file of this repository.
func (b *bench) repositoryPath(path string) string {
	root, err := lab.Root()
	must.Succeed(b, err)
	return filepath.Join(root, path)
}

// startAPIServer starts kube-apiserver and etcd, and returns their process IDs too.
func startAPIServer(b *bench) (upstream, []int) {
	k := startKubernetes(b, builtKubernetes(b), "api")
	return k, pidsOf(findPrograms(b, k.Host, 1, "kube-apiserver", "etcd"))
}

// builtKubernetes builds current releases from source, and returns their directory. The API
// benchmarks use them, because with conda-forge's old etcd kube-apiserver does not serve
// consistent lists from its cache.
func builtKubernetes(b *bench) string {
	if programs := os.Getenv(prebuiltKubernetes); programs != "" {
		return programs
	}
	programs := b.repositoryPath(".cache/kubernetes")
	build := exec.Command("go", "build", "-C", b.repositoryPath("test/bench/kubernetes"), "-ldflags=-s -w", "-o", programs+"/", "tool")
	if output, err := build.CombinedOutput(); err != nil {
		b.Fatalf("build Kubernetes: %v: %s", err, output)
	}
	must.Succeed(b, os.Rename(filepath.Join(programs, "server"), filepath.Join(programs, "etcd")))
	return programs
}

// startKubernetes runs the script kubernetes/run on a new host. args are the script's last arguments.
func startKubernetes(b *bench, programs string, args ...string) upstream {
	h := lab.NewHost(b, lab.Options{})
	h.Exec("sh", "-ec", "ip link add eth0 type veth peer name eth0p; ip addr add 192.0.2.1/24 dev eth0; ip link set eth0p up; ip link set eth0 up; ip route add default dev eth0")
	must.Succeed(b, cgroup.Make("/"+h.Cgroup, runtime.Resources{}))
	ctx, cancel := context.WithCancel(context.Background())
	c := h.Command(ctx, "unshare", "--pid", "--kill-child", "--mount-proc", b.repositoryPath("test/bench/kubernetes/run"), programs, h.Dir, h.Cgroup)
	c.Args = append(c.Args, args...)
	c.Stderr = os.Stderr
	must.Succeed(b, c.Start())
	r := upstream{Host: h, config: &rest.Config{Host: "https://127.0.0.1:6443", BearerToken: "bench", Dial: h.Dial, QPS: -1, TLSClientConfig: rest.TLSClientConfig{Insecure: true}}}
	r.stop = func() {
		cancel()
		_ = c.Wait()
		lab.Eventually(b, waitTimeout, "Kubernetes has ended", func() error { return cgroup.Remove("/" + h.Cgroup) })
	}
	b.Cleanup(r.stop)
	var err error
	r.client, err = kubernetes.NewForConfig(r.config)
	must.Succeed(b, err)
	lab.Eventually(b, waitTimeout, "Kubernetes is ready", func() error { return r.client.RESTClient().Get().AbsPath("/readyz").Do(ctx).Error() })
	return r
}

// besideKubernetes adds a figure that must stay below limit × that of Kubernetes, unless limit is 0.
func (b *bench) besideKubernetes(what, format string, ours, theirs, limit float64) {
	b.add(figure{what: what, ours: fmt.Sprintf(format, ours), baseline: "Kubernetes " + fmt.Sprintf(format, theirs)}.withRatio(ours/theirs, limit))
}

// post creates an object that is written in YAML.
func (b *bench) post(c kubernetes.Interface, path, manifest string) {
	must.Succeed(b, c.Discovery().RESTClient().Post().AbsPath(path).SetHeader("Content-Type", "application/yaml").Body([]byte(manifest)).Do(context.Background()).Error())
}

// serveMetrics registers metrics-server as an APIService. It allows anonymous access, because kube-apiserver has
// no client certificate for it here.
func (r upstream) serveMetrics(b *bench) {
	b.post(r.client, "/api/v1/namespaces/default/services", "metadata: {name: metrics}\nspec: {type: ExternalName, externalName: localhost}")
	b.post(r.client, "/apis/rbac.authorization.k8s.io/v1/clusterroles", `metadata: {name: metrics}
rules: [{verbs: [get, list], apiGroups: [metrics.k8s.io], resources: [pods]}, {verbs: [get], nonResourceURLs: ["*"]}]`)
	b.post(r.client, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", `metadata: {name: metrics}
roleRef: {kind: ClusterRole, name: metrics}
subjects: [{kind: User, name: "system:anonymous"}]`)
	b.post(r.client, "/apis/apiregistration.k8s.io/v1/apiservices", `metadata: {name: v1beta1.metrics.k8s.io}
spec: {group: metrics.k8s.io, version: v1beta1, groupPriorityMinimum: 100, versionPriority: 100, insecureSkipTLSVerify: true, service: {namespace: default, name: metrics, port: 4443}}`)
}
