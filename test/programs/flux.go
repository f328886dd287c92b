package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/troupe-sh/troupe/internal/must"
)

// fluxControllers combines the manifests of both modules. Their own "default" kustomizations download files.
const fluxControllers = `
namespace: flux-system
resources: [source/crd, source/rbac, source/manager, kustomize/crd, kustomize/rbac, kustomize/manager]
`

// httpGitServer serves the repository /tmp/shop over HTTP, because Flux does not support git:// URLs.
const httpGitServer = `
apiVersion: v1
kind: Pod
metadata: {name: git-http, labels: {app: git-http}}
spec:
  containers:
  - name: git
    image: git-http:1
    command: [sh, -c, "git init -q -b main /tmp/shop && exec httpd -f -h /www"]
    readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 2}
---
apiVersion: v1
kind: Service
metadata: {name: git-http}
spec:
  selector: {app: git-http}
  ports: [{port: 80}]
`

// fluxSync deploys that repository into the namespace flux-shop. It is Ready once all objects are healthy.
const fluxSync = `
apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata: {name: shop}
spec: {url: "http://git-http.default/cgi-bin/git/shop", ref: {branch: main}, interval: 5s}
---
apiVersion: kustomize.toolkit.fluxcd.io/v1
kind: Kustomization
metadata: {name: shop}
spec:
  sourceRef: {kind: GitRepository, name: shop}
  targetNamespace: flux-shop
  interval: 5s
  prune: true
  wait: true
`

// shopClaims are the repository's PVCs. As in docs/start/k3s.md, both exist before Flux sees them: "data" is imported,
// and "media" is bound to an NFS volume that the old cluster provisioned.
const shopClaims = `---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: flux-shop}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 32Mi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: media, namespace: flux-shop}
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 1Gi}}
`

// mediaVolume is never mounted.
const mediaVolume = `
apiVersion: v1
kind: PersistentVolume
metadata: {name: media}
spec:
  storageClassName: nfs-client
  accessModes: [ReadWriteMany]
  capacity: {storage: 1Gi}
  nfs: {server: nas.test, path: /media}
`

// flux checks that Flux deploys commits, adopts existing PVCs, prunes, reverts a manual change and deletes,
// and that the commands in docs/start/k3s.md pause and resume it.
func flux(s site) {
	s.apply(httpGitServer)
	installFlux(s)
	s.await("pod/git-http", `{.status.conditions[?(@.type=="Ready")].status}`, "True")
	expect := func(what, object, path, want string) {
		s.eventually(what, func() error {
			if got := s.field(path, object, "-n", "flux-shop", "--ignore-not-found"); got != want {
				return fmt.Errorf("%q, want %q\n%s", got, want, s.Troupe("get", "gitrepositories,kustomizations"))
			}
			return nil
		})
	}
	synced := func(revision string) {
		s.eventually("the commit is deployed", func() error {
			return has("Applied revision: main@sha1:" + revision)([]byte(s.Troupe("get", "gitrepositories,kustomizations")))
		})
	}

	s.Troupe("create", "namespace", "flux-shop")
	// The export of "media" has immutable fields that the repository lacks. After a plain apply, Flux tries to remove them.
	exported := mediaVolume + shopClaims + "  storageClassName: nfs-client\n  volumeName: media\n"
	s.TroupeIn(exported, k3sGuideArguments(s, "`troupe (apply --server-side .*?)`")...)
	const oldData = "orders from k3s"
	oldVolume := filepath.Join(s.Dir, "old-volume")
	must.Succeed(s.t, os.Mkdir(oldVolume, 0o755))
	must.Succeed(s.t, os.WriteFile(filepath.Join(oldVolume, "table"), []byte(oldData), 0o644))
	s.Troupe("volume", "import", "data", oldVolume, "-n", "flux-shop")

	revision := s.commit("git-http", fmt.Sprintf(shopDeployment, 1)+shopClaims+shopConfig)
	s.apply(fluxSync)
	synced(revision)
	expect("the ConfigMap exists", "configmap/from-git", "{.metadata.name}", "from-git")

	synced(s.commit("git-http", fmt.Sprintf(shopDeployment, 2)+shopClaims))
	expect("the Deployment is scaled", "deployment/from-git", "{.status.readyReplicas}", "2")
	expect("the ConfigMap is pruned", "configmap/from-git", "{.metadata.name}", "")

	s.Troupe("scale", "deployment/from-git", "--replicas=0", "-n", "flux-shop")
	expect("the manual change is reverted", "deployment/from-git", "{.spec.replicas}", "2")

	pause := k3sGuideArguments(s, "k3s kubectl (.* flux-system .*)")
	s.Troupe(pause...)
	s.Troupe("wait", "pods", "--all", "--for=delete", "-n", "flux-system", "--timeout", waitTimeout.String())
	s.Troupe("scale", "deployments,statefulsets", "--all", "--replicas=0", "-n", "flux-shop")
	expect("the application stops", "pods", "{.items[*].metadata.name}", "")
	must.Succeed(s.t, has(oldData)([]byte(s.Troupe("volume", "export", "data", "-", "-n", "flux-shop"))))
	expect("the application stays stopped", "deployment/from-git", "{.spec.replicas}", "0")
	s.Troupe(append(pause, "--replicas=1")...)
	expect("Flux restarts the application", "deployment/from-git", "{.status.readyReplicas}", "2")

	s.TroupeIn(fluxSync, "delete", "-f", "-", "--timeout", waitTimeout.String())
	expect("the application is deleted", "deployments,pvc", "{.items[*].metadata.name}", "")
}

func installFlux(s site) {
	dir := filepath.Join(s.Dir, "flux")
	for _, name := range []string{"source", "kustomize"} {
		config := s.module("flux", "github.com/fluxcd/"+name+"-controller").file("config")
		must.Succeed(s.t, os.CopyFS(filepath.Join(dir, name), os.DirFS(config)))
	}
	must.Succeed(s.t, os.WriteFile(filepath.Join(dir, "kustomization.yaml"), []byte(fluxControllers), 0o644))
	s.Troupe("create", "namespace", "flux-system")
	s.Troupe("apply", "--server-side", "-k", dir)
	s.rolledOut("flux-system", "deployment/source-controller")
	s.rolledOut("flux-system", "deployment/kustomize-controller")
}

// k3sGuideArguments finds a command in the k3s guide, and returns the words that the pattern's group matches.
func k3sGuideArguments(s site, pattern string) []string {
	command := regexp.MustCompile(pattern).FindStringSubmatch(s.manualPage("start/k3s.md"))
	if command == nil {
		s.t.Fatalf("the k3s guide has no command that matches %q", pattern)
	}
	return strings.Fields(command[1])
}
