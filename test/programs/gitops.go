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
)

// commit replaces the manifest in the repository /tmp/shop of a Git server's pod.
func (s site) commit(pod, manifest string) (revision string) {
	return s.TroupeIn(manifest, "exec", "-i", pod, "--", "sh", "-ec",
		`cd /tmp/shop; cat >shop.yaml; git add .; git -c user.name=test -c user.email=test@shop.test commit -qm change; printf %s "$(git rev-parse HEAD)"`)
}
