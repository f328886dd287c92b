package main

import "path"

// httpGitServer serves the repositories /tmp/fleet and /tmp/shop over HTTP, because Flux does not support git:// URLs.
// The first describes the cluster and accepts pushes, and the second has the application.
const httpGitServer = `
apiVersion: v1
kind: Pod
metadata: {name: git-http, labels: {app: git-http}}
spec:
  containers:
  - name: git
    image: git-http:1
    command:
    - sh
    - -ec
    - |
      git init -q -b main /tmp/shop
      git init -q -b main /tmp/fleet
      git -C /tmp/fleet config http.receivepack true
      git -C /tmp/fleet config receive.denyCurrentBranch updateInstead
      exec httpd -f -h /www
    readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 2}
---
apiVersion: v1
kind: Service
metadata: {name: git-http}
spec:
  selector: {app: git-http}
  ports: [{port: 80}]
`

// fleetPath is the directory of the repository "fleet" that Flux applies.
const fleetPath = "clusters/test"

// fluxImages selects the images that test/lab/images builds. "flux bootstrap" keeps an existing kustomization.
const fluxImages = `
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [gotk-components.yaml, gotk-sync.yaml]
images:
- {name: ghcr.io/fluxcd/source-controller, newName: fluxcd/source-controller, newTag: v1.9.0}
- {name: ghcr.io/fluxcd/kustomize-controller, newName: fluxcd/kustomize-controller, newTag: v1.9.0}
`

// flux runs Flux's CLI.
func (s site) flux(args ...string) string {
	return s.Exec(s.program("flux"), append(args, "--kubeconfig", s.kubeconfig, "--timeout", waitTimeout.String())...)
}

// bootstrapFlux installs Flux from the repository "fleet". Flux then applies that repository, which has its own
// CRDs, controllers, GitRepository and Kustomization.
func bootstrapFlux(s site) {
	s.apply(httpGitServer)
	s.await("pod/git-http", `{.status.conditions[?(@.type=="Ready")].status}`, "True")
	s.commitToFleet("flux-system/gotk-sync.yaml", "")
	s.commitToFleet("flux-system/kustomization.yaml", fluxImages)

	// The CLI runs on the host, which does not resolve the names of Services.
	url := "http://" + s.field("{.spec.clusterIP}", "service/git-http") + "/cgi-bin/git/fleet"
	s.eventually("the host reaches the Git server", func() error {
		response, err := s.HTTP().Get(url + "/HEAD")
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
	s.flux("bootstrap", "git", "--url", url, "--path", fleetPath, "--interval", "10s", "--components", "source-controller,kustomize-controller",
		"--allow-insecure-http", "--token-auth", "--password", "unchecked")
}

// commitToFleet writes a file in fleetPath.
func (s site) commitToFleet(name, text string) (revision string) {
	return s.commitFile("git-http", "/tmp/fleet", path.Join(fleetPath, name), text)
}
