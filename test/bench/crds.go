package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

var crdCopies = flag.Int("crd-copies", 3, "how many times the benchmark \"CRDs\" installs its CRDs, each time in different API groups")

// crdSources are the manifests of programs that other tests run.
var crdSources = []struct{ requiredBy, module, files string }{
	{"test/long/programs/current", "github.com/prometheus-operator/prometheus-operator", "example/prometheus-operator-crd/*.yaml"},
	{"test/long/programs/current", "github.com/argoproj/argo-cd/v3@v3.4.3", "manifests/crds/*-crd.yaml"},
	{"test/long/programs/current", "k8s.io/autoscaler/vertical-pod-autoscaler", "deploy/vpa-v1-crd-gen.yaml"},
	{"test/long/programs/current", "sigs.k8s.io/external-dns", "config/crd/standard/*.yaml"},
	{"test/long/programs/certmanager", "github.com/cert-manager/cert-manager", "deploy/crds/*.yaml"},
	{"test/compare/gatewayapi/suite", "sigs.k8s.io/gateway-api", "config/crd/standard/*.yaml"},
}

const crdTimeout = 10 * time.Minute

// crdServer is an API server under measurement.
type crdServer struct {
	name   string
	client *kubernetes.Clientset
	pids   []int
}

// crds measures what installed CRDs without objects cost, beside kube-apiserver with etcd.
func crds(b *bench) {
	all, size := readCRDs(b)
	h := lab.Start(b, lab.Options{Containerd: lab.StartContainerd(b), Switch: lab.NewSwitch(b)})
	config, err := clientcmd.RESTConfigFromKubeConfig([]byte(h.Troupe("kubeconfig")))
	must.Succeed(b, err)
	config.Dial, config.QPS = h.Dial, -1
	client, err := kubernetes.NewForConfig(config)
	must.Succeed(b, err)
	ours := crdServer{"Troupe", client, []int{h.PID()}}
	k, pids := startAPIServer(b)
	theirs := crdServer{"Kubernetes", k.client, pids}

	memory := func(what string) {
		ours.awaitIdle(b)
		theirs.awaitIdle(b)
		b.besideKubernetes(what, "%.0f MiB", mebibytes(b, ours.pids, "VmRSS"), mebibytes(b, theirs.pids, "VmRSS"), 0)
	}
	memory("no CRDs: resident memory")

	profiled := b.profile(h, "crds-install", "profile?seconds=30")
	used := ours.install(b, all)
	profiled()
	b.besideKubernetes(fmt.Sprintf("CPU to install %d CRDs (%.1f MB of JSON)", len(all), float64(size)/1e6), "%.1f s", used.Seconds(), theirs.install(b, all).Seconds(), 0.5)
	memory("those CRDs, unused: resident memory")

	b.besideKubernetes("CPU of the first /openapi/v2 request", "%.1f s", ours.fetchOpenAPI(b).Seconds(), theirs.fetchOpenAPI(b).Seconds(), 0)
	memory("after that request")
	b.profile(h, "crds-heap", "heap?gc=1")()

	ours.watchAll(b, all)
	theirs.watchAll(b, all)
	memory("those CRDs, each with an open watch")
	b.profile(h, "crds-watched-heap", "heap?gc=1")()
}

// readCRDs returns the CRDs to install, and their size as JSON.
func readCRDs(b *bench) (all []*apiextensionsv1.CustomResourceDefinition, size int) {
	root, err := lab.Root()
	must.Succeed(b, err)
	helmLabel := regexp.MustCompile(`(?m)^ {0,4}\S.*\{\{.*\n`) // cert-manager's manifests are templates
	var originals []*apiextensionsv1.CustomResourceDefinition
	for _, source := range crdSources {
		download := exec.Command("go", "mod", "download", "-json", source.module)
		download.Dir, download.Stderr = filepath.Join(root, source.requiredBy), os.Stderr
		out, err := download.Output()
		if err != nil {
			b.Fatalf("download %s: %v: %s", source.module, err, out)
		}
		var module struct{ Dir string }
		must.Succeed(b, json.Unmarshal(out, &module))
		files, err := filepath.Glob(filepath.Join(module.Dir, source.files))
		if len(files) == 0 {
			b.Fatalf("%s has no %s: %v", source.module, source.files, err)
		}
		for _, file := range files {
			text, err := os.ReadFile(file)
			must.Succeed(b, err)
			for documents := yaml.NewYAMLToJSONDecoder(bytes.NewReader(helmLabel.ReplaceAll(text, nil))); ; {
				crd := &apiextensionsv1.CustomResourceDefinition{}
				if err := documents.Decode(crd); errors.Is(err, io.EOF) {
					break
				} else if err != nil {
					b.Fatalf("read %s: %v", file, err)
				}
				if crd.Kind == "CustomResourceDefinition" {
					originals = append(originals, crd)
				}
			}
		}
	}
	for n := range *crdCopies {
		for _, original := range originals {
			crd := *original
			if n > 0 {
				crd.Spec.Group = fmt.Sprintf("copy%d.%s", n, crd.Spec.Group)
				crd.Name = crd.Spec.Names.Plural + "." + crd.Spec.Group
			}
			body, err := json.Marshal(&crd)
			must.Succeed(b, err)
			all, size = append(all, &crd), size+len(body)
		}
	}
	return all, size
}

// awaitIdle waits until the server's controllers have finished, and returns its CPU time so far.
func (s crdServer) awaitIdle(b *bench) time.Duration {
	const span = 5 * time.Second
	const idleCPU = span / 4 // with open watches, an idle kube-apiserver and etcd use up to a fifth of a core
	var before time.Duration
	used := cpu(b, s.pids)
	for range crdTimeout / span {
		time.Sleep(span)
		before = used
		if used = cpu(b, s.pids); used-before < idleCPU {
			return used
		}
	}
	b.Fatalf("%s is still busy after %s: it used %s of CPU time in the last %s", s.name, crdTimeout, used-before, span)
	return 0
}

// install creates the CRDs, and returns the server's CPU time until all are in discovery and it is idle.
func (s crdServer) install(b *bench, all []*apiextensionsv1.CustomResourceDefinition) time.Duration {
	before := cpu(b, s.pids)
	for _, crd := range all {
		body, err := json.Marshal(crd)
		must.Succeed(b, err)
		must.Succeed(b, s.client.RESTClient().Post().AbsPath("/apis/apiextensions.k8s.io/v1/customresourcedefinitions").
			SetHeader("Content-Type", "application/json").Body(body).Do(context.Background()).Error())
	}
	for _, crd := range all {
		lab.Eventually(b, crdTimeout, crd.Name+" is in discovery", func() error {
			resources, err := s.client.Discovery().ServerResourcesForGroupVersion(crd.Spec.Group + "/" + servedVersion(crd))
			if err != nil {
				return err
			}
			for _, r := range resources.APIResources {
				if r.Name == crd.Spec.Names.Plural {
					return nil
				}
			}
			return errors.New("not listed")
		})
	}
	return s.awaitIdle(b) - before
}

// fetchOpenAPI requests the v2 document as protobuf, as Helm does, and returns the server's CPU time for it.
func (s crdServer) fetchOpenAPI(b *bench) time.Duration {
	before := cpu(b, s.pids)
	lab.Eventually(b, crdTimeout, "OpenAPI v2 is served", func() error { // on a slow machine the first request times out
		_, err := s.client.Discovery().OpenAPISchema()
		return err
	})
	return s.awaitIdle(b) - before
}

// watchAll opens a watch of each CRD's objects, until the benchmark ends.
func (s crdServer) watchAll(b *bench, all []*apiextensionsv1.CustomResourceDefinition) {
	for _, crd := range all {
		events, err := s.client.RESTClient().Get().AbsPath("/apis", crd.Spec.Group, servedVersion(crd), crd.Spec.Names.Plural).
			Param("watch", "true").Stream(context.Background())
		must.Succeed(b, err)
		b.Cleanup(func() { events.Close() })
	}
}

func servedVersion(crd *apiextensionsv1.CustomResourceDefinition) string {
	for _, v := range crd.Spec.Versions {
		if v.Served {
			return v.Name
		}
	}
	return ""
}
