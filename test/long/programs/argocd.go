package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/troupe-sh/troupe/internal/must"
)

// argoCDModule has the manifests. Keep its version equal to those in argocd/build and test/lab/images.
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

// argoGroup is the API group of the application's custom resource.
const argoGroup = "argo.shop.test"

// argoCD checks that Argo CD, with server-side diff, deploys commits, prunes, reverts a manual change and deletes.
func argoCD(s site) {
	s.apply(gitServer)
	s.apply(fmt.Sprintf(discountCRD, argoGroup)) // the manual's AppProject allows no cluster-scoped objects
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

	// The annotation replaces Argo CD's polling, which takes minutes.
	refresh := func() {
		s.Troupe("annotate", "--overwrite", "application/shop", "-n", "argocd", "argocd.argoproj.io/refresh=hard")
	}
	shop := func(replicas, percent int) string {
		return fmt.Sprintf(shopDeployment, replicas) + fmt.Sprintf(shopDiscount, argoGroup, percent)
	}

	revision := s.commit("git", shop(1, 10)+shopConfig)
	syncWithArgoCLI(s)

	s.Troupe("create", "namespace", "shop")
	s.apply(shopApplication(s))
	s.Troupe("annotate", "application/shop", "-n", "argocd", "argocd.argoproj.io/compare-options=ServerSideDiff=true")
	synced(revision)
	expect("the ConfigMap exists", "{.metadata.name}", "from-git", "configmap/from-git", "-n", "shop")

	revision = s.commit("git", shop(2, 20))
	refresh()
	synced(revision)
	expect("the custom resource is changed", "{.spec.percent} {.spec.audience}", "20 everyone", "discounts."+argoGroup+"/from-git", "-n", "shop")
	expect("the Deployment is scaled", "{.status.readyReplicas}", "2", "deployment/from-git", "-n", "shop")
	expect("the ConfigMap is pruned", "{.metadata.name}", "", "configmap/from-git", "-n", "shop")

	s.Troupe("scale", "deployment/from-git", "--replicas=0", "-n", "shop")
	expect("the manual change is reverted", "{.spec.replicas}", "2", "deployment/from-git", "-n", "shop")

	// Only a diff that the API server computes can fail validation.
	s.commit("git", shop(2, 101))
	refresh()
	s.eventually("the diff reports the invalid value", func() error {
		message := s.field(`{.status.conditions[?(@.type=="ComparisonError")].message}`, "application/shop", "-n", "argocd")
		return has("spec.percent: Invalid value: 101")([]byte(message))
	})
	revision = s.commit("git", shop(2, 30))
	refresh()
	synced(revision)

	s.Troupe("delete", "application/shop", "-n", "argocd", "--timeout", waitTimeout.String())
	expect("the Deployment is deleted", "{.metadata.name}", "", "deployment/from-git", "-n", "shop")
}

// syncWithArgoCLI follows Argo CD's getting-started guide for a core installation: the CLI creates an application,
// and syncs it.
func syncWithArgoCLI(s site) {
	// The CLI finds Argo CD in the namespace of the kubeconfig's context.
	kubeconfig := filepath.Join(s.Dir, "argocd-kubeconfig")
	must.Succeed(s.t, os.WriteFile(kubeconfig, []byte(s.Troupe("kubeconfig")), 0o600))
	s.Troupe("config", "set-context", "--current", "--namespace", "argocd", "--kubeconfig", kubeconfig)
	argocd := func(args ...string) []byte {
		command := []string{"KUBECONFIG=" + kubeconfig, "ARGOCD_CONFIG_DIR=" + filepath.Join(s.Dir, "argocd"), s.program("argocd")}
		return []byte(s.Exec("env", append(command, args...)...))
	}

	s.Troupe("create", "namespace", "by-hand")
	argocd("login", "--core")
	argocd("app", "create", "by-hand", "--repo", "git://git.default/shop", "--path", ".", "--dest-server", "https://kubernetes.default.svc", "--dest-namespace", "by-hand")
	must.Succeed(s.t, has("OutOfSync", "Missing")(argocd("app", "get", "by-hand", "--refresh")))
	argocd("app", "sync", "by-hand")
	argocd("app", "wait", "by-hand", "--sync", "--health")
	s.rolledOut("by-hand", "deployment/from-git")
	argocd("app", "delete", "by-hand", "--yes", "--wait")
}
