package main

// The application that Argo CD and Flux deploy from Git.
const (
	shopDeployment = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: from-git}
spec:
  replicas: %d
  selector: {matchLabels: {app: from-git}}
  template:
    metadata: {labels: {app: from-git}}
    spec: {containers: [{name: web, image: "troupe-test:1"}]}
`
	shopConfig = "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: from-git}}\n"

	// shopDiscount is a custom resource, and discountCRD its definition. Both take the API group.
	shopDiscount = "---\n{apiVersion: %s/v1, kind: Discount, metadata: {name: from-git}, spec: {percent: %d}}\n"
	discountCRD  = `---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: discounts.%[1]s}
spec:
  group: %[1]s
  scope: Namespaced
  names: {kind: Discount, plural: discounts}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties:
              percent: {type: integer, maximum: 100}
              audience: {type: string, default: everyone}
`
)

// commit replaces the manifest in the repository /tmp/shop of a Git server's pod.
func (s site) commit(pod, manifest string) (revision string) {
	return s.commitFile(pod, "/tmp/shop", "shop.yaml", manifest)
}

// commitFile writes a file in a repository of a Git server's pod.
func (s site) commitFile(pod, repository, name, text string) (revision string) {
	const script = `cd "$0"; mkdir -p "$(dirname "$1")"; cat >"$1"; git add .
		git -c user.name=test -c user.email=test@shop.test commit -qm change; printf %s "$(git rev-parse HEAD)"`
	return s.TroupeIn(text, "exec", "-i", pod, "--", "sh", "-ec", script, repository, name)
}
