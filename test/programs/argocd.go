package main

import (
	"fmt"
	"strings"
)

// argoCDModule has the manifests. Keep its version equal to those in argocd/build and test/images.
const argoCDModule = "github.com/argoproj/argo-cd/v3@v3.4.3"

// gitServer serves the repository /tmp/shop, and has Argo CD's image for its git.
const gitServer = `
apiVersion: v1
kind: Pod
metadata: {name: git, labels: {app: git}}
spec:
  containers:
  - name: git
    image: quay.io/argoproj/argocd:v3.4.3
    command: [sh, -c, "git init -q -b main /tmp/shop && exec git daemon --export-all --base-path=/tmp"]
    readinessProbe: {tcpSocket: {port: 9418}, periodSeconds: 2}
---
apiVersion: v1
kind: Service
metadata: {name: git}
spec:
  selector: {app: git}
  ports: [{port: 9418}]
`

// shopApplication returns the last manifest of the manual's page, for the repository of gitServer.
func shopApplication(s site) string {
	blocks := strings.Split(s.manualPage("apps/ci.md"), "```yaml\n")
	manifest, _, _ := strings.Cut(blocks[len(blocks)-1], "```")
	return strings.ReplaceAll(manifest, "https://git.example.com/shop.git", "git://git.default/shop")
}

// argoCD checks that Argo CD deploys commits, prunes, reverts a manual change and deletes.
func argoCD(s site) {
	s.apply(gitServer)
	s.Troupe("create", "namespace", "argocd")
	s.Troupe("apply", "--server-side", "-n", "argocd", "-f", s.module("current", argoCDModule).file("manifests/core-install.yaml"))
	for _, workload := range []string{"deployment/argocd-redis", "deployment/argocd-repo-server", "statefulset/argocd-application-controller"} {
		s.rolledOut("argocd", workload)
	}
	s.await("pod/git", `{.status.conditions[?(@.type=="Ready")].status}`, "True")
	expect := func(what, path, want string, objects ...string) {
		s.eventually(what, func() error {
			if got := s.field(path, append(objects, "--ignore-not-found")...); got != want {
				return fmt.Errorf("%q, want %q; conditions: %s", got, want, s.field("{.items[*].status.conditions}", "applications", "-n", "argocd"))
			}
			return nil
		})
	}
	synced := func(revision string) {
		expect("the commit is deployed", "{.status.sync.revision} {.status.sync.status} {.status.health.status}", revision+" Synced Healthy", "application/shop", "-n", "argocd")
	}

	revision := s.commit("git", fmt.Sprintf(shopDeployment, 1)+shopConfig)
	s.Troupe("create", "namespace", "shop")
	s.apply(shopApplication(s))
	synced(revision)
	expect("the ConfigMap exists", "{.metadata.name}", "from-git", "configmap/from-git", "-n", "shop")

	revision = s.commit("git", fmt.Sprintf(shopDeployment, 2))
	s.Troupe("annotate", "application/shop", "-n", "argocd", "argocd.argoproj.io/refresh=hard") // instead of its polling, which takes minutes
	synced(revision)
	expect("the Deployment is scaled", "{.status.readyReplicas}", "2", "deployment/from-git", "-n", "shop")
	expect("the ConfigMap is pruned", "{.metadata.name}", "", "configmap/from-git", "-n", "shop")

	s.Troupe("scale", "deployment/from-git", "--replicas=0", "-n", "shop")
	expect("the manual change is reverted", "{.spec.replicas}", "2", "deployment/from-git", "-n", "shop")

	s.Troupe("delete", "application/shop", "-n", "argocd", "--timeout", waitTimeout.String())
	expect("the Deployment is deleted", "{.metadata.name}", "", "deployment/from-git", "-n", "shop")
}
