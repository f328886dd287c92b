package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/troupe-sh/troupe/internal/must"
)

// fluxGroup is the API group of the application's custom resource.
const fluxGroup = "flux.shop.test"

// threeReplicas is appended to the spec of the application's Kustomization.
const threeReplicas = `  patches:
  - target: {kind: Deployment}
    patch: '[{"op": "replace", "path": "/spec/replicas", "value": 3}]'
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

// flux follows Flux's getting-started guide: it bootstraps Flux, adds an application, and suspends, resumes and patches it.
// It also checks that Flux applies custom resources, adopts existing PVCs, prunes, reverts a manual change and deletes,
// and that the commands in docs/start/k3s.md pause and resume it.
func flux(s site) {
	bootstrapFlux(s)
	expect := func(what, object, path, want string) {
		s.eventually(what, func() error {
			if got := s.field(path, object, "-n", "flux-shop", "--ignore-not-found"); got != want {
				return fmt.Errorf("%q, want %q\n%s", got, want, s.Troupe("get", "gitrepositories,kustomizations", "-n", "flux-system"))
			}
			return nil
		})
	}
	synced := func(revision string) {
		s.eventually("the commit is deployed", func() error {
			return has("Applied revision: main@sha1:" + revision)([]byte(s.Troupe("get", "gitrepositories,kustomizations", "-n", "flux-system")))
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

	shop := func(replicas, percent int) string {
		return fmt.Sprintf(shopDeployment, replicas) + shopClaims + fmt.Sprintf(discountCRD, fluxGroup) + fmt.Sprintf(shopDiscount, fluxGroup, percent)
	}
	const discount = "discounts." + fluxGroup + "/from-git"
	revision := s.commit("git-http", shop(1, 10)+shopConfig)
	source := s.flux("create", "source", "git", "shop", "--url", "http://git-http.default/cgi-bin/git/shop", "--branch", "main", "--interval", "5s", "--export")
	kustomization := s.flux("create", "kustomization", "shop", "--source", "shop", "--target-namespace", "flux-shop", "--prune", "--wait", "--interval", "5s", "--export")
	synced(s.commitToFleet("shop.yaml", source+kustomization))
	synced(revision)
	must.Succeed(s.t, has("flux-system", "shop")([]byte(s.flux("get", "kustomizations"))))
	expect("the ConfigMap exists", "configmap/from-git", "{.metadata.name}", "from-git")
	expect("the custom resource exists", discount, "{.spec.percent} {.spec.audience}", "10 everyone")

	synced(s.commit("git-http", shop(2, 20)))
	expect("the custom resource is changed", discount, "{.spec.percent}", "20")
	expect("the Deployment is scaled", "deployment/from-git", "{.status.readyReplicas}", "2")
	expect("the ConfigMap is pruned", "configmap/from-git", "{.metadata.name}", "")

	s.flux("suspend", "kustomization", "shop")
	s.Troupe("scale", "deployment/from-git", "--replicas=0", "-n", "flux-shop")
	s.flux("resume", "kustomization", "shop")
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

	synced(s.commitToFleet("shop.yaml", source+kustomization+threeReplicas))
	expect("the patch is applied", "deployment/from-git", "{.status.readyReplicas}", "3")

	synced(s.commitToFleet("shop.yaml", source))
	expect("the application is deleted", "deployments,pvc", "{.items[*].metadata.name}", "")
	expect("its CRD is deleted", "customresourcedefinition/discounts."+fluxGroup, "{.metadata.name}", "")
}

// k3sGuideArguments finds a command in the k3s guide, and returns the words that the pattern's group matches.
func k3sGuideArguments(s site, pattern string) []string {
	command := regexp.MustCompile(pattern).FindStringSubmatch(s.manualPage("start/k3s.md"))
	if command == nil {
		s.t.Fatalf("the k3s guide has no command that matches %q", pattern)
	}
	return strings.Fields(command[1])
}
