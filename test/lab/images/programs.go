package main

import (
	"path/filepath"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// wellKnown returns the images for test/long/programs, with the programs in dir. Each has the tag from its upstream
// manifest and the program path from its upstream Dockerfile.
func wellKnown(dir string) []image {
	of := func(name, program, path, user, tag string) image {
		return image{
			name: name, tags: []string{tag},
			built: map[string]string{path: filepath.Join(dir, program)}, dirs: []string{"tmp"}, files: accounts,
			config: v1.Config{Env: []string{searchPath}, Entrypoint: []string{"/" + path}, User: user},
		}
	}
	certManager := func(part string) image {
		return of("cert-manager-"+part, part, "app/cmd/"+part+"/"+part, "1000", "quay.io/jetstack/cert-manager-"+part+":v1.11.5")
	}
	skipper := of("skipper", "skipper", "usr/bin/skipper", "", "registry.opensource.zalan.do/teapot/skipper:v0.12.0")
	skipper.config.Entrypoint = nil // its manifest's arguments begin with the program
	velero := of("velero", "velero", "velero", "1002:1000", "velero/velero:v1.18.3")
	velero.built["velero-restore-helper"] = filepath.Join(dir, "velero-restore-helper")
	velero.files = map[string]string{"etc/passwd": "root:x:0:0::/root:/sbin/nologin\ncnb:x:1002:1000::/tmp:/sbin/nologin\n"}
	veleroAWS := of("velero-aws", "cp-plugin", "bin/cp-plugin", "65532:65532", "velero/velero-plugin-for-aws:v1.14.3")
	veleroAWS.built["plugins/velero-plugin-for-aws"] = filepath.Join(dir, "velero-plugin-for-aws")
	veleroAWS.config.Entrypoint = []string{"cp-plugin", "/plugins/velero-plugin-for-aws", "/target/velero-plugin-for-aws"}
	return []image{
		velero,
		veleroAWS,
		of("kube-state-metrics", "kube-state-metrics", "kube-state-metrics", "nobody", "registry.k8s.io/kube-state-metrics/kube-state-metrics:v2.20.0"),
		of("flux-source", "source-controller", "usr/local/bin/source-controller", "65534:65534", "fluxcd/source-controller:v1.9.0"),
		of("flux-kustomize", "kustomize-controller", "usr/local/bin/kustomize-controller", "65534:65534", "fluxcd/kustomize-controller:v1.9.0"),
		of("reloader", "Reloader", "manager", "65532:65532", "ghcr.io/stakater/reloader:v1.4.22"),
		of("external-dns", "external-dns", "ko-app/external-dns", "65532", "registry.k8s.io/external-dns/external-dns:v0.21.0"),
		{
			name: "bind", tags: []string{"bind:9"}, busybox: true, packages: []string{"bind9", "bind9-libs"},
			dirs: []string{"tmp"}, links: map[string]string{"lib": "usr/lib", "lib64": "usr/lib64"},
			config: v1.Config{Env: []string{searchPath}},
		},
		certManager("controller"),
		certManager("webhook"),
		certManager("cainjector"),
		skipper,
		of("prometheus-operator", "operator", "bin/operator", "65534", "quay.io/prometheus-operator/prometheus-operator:v0.93.0"),
		of("prometheus-config-reloader", "prometheus-config-reloader", "bin/prometheus-config-reloader", "65534", "quay.io/prometheus-operator/prometheus-config-reloader:v0.93.0"),
		of("prometheus", "prometheus", "bin/prometheus", "nobody", "quay.io/prometheus/prometheus:v3.13.1"),
		of("metrics-server", "metrics-server", "metrics-server", "65534", "registry.k8s.io/metrics-server/metrics-server:v0.9.0"),
		of("vpa-recommender", "recommender", "recommender", "65532", "registry.k8s.io/autoscaling/vpa-recommender:1.7.1"),
		of("metrics-adapter", "test-adapter", "adapter", "", "kubernetes-sigs/k8s-test-metrics-adapter-amd64:latest"),
	}
}
