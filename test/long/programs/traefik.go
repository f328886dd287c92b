package main

import (
	_ "embed" // for traefikController
	"fmt"
	"net/http"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// traefikModule has the CRDs and roles. Keep its minor version equal to those in traefik/build and test/lab/images.
const traefikModule = "github.com/traefik/traefik/v3@v3.7.11"

//go:embed traefik/controller.yaml
var traefikController string

// portableRoute works with both controllers. Its response header shows that the Middleware ran.
const portableRoute = `
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata: {name: header}
spec: {headers: {customResponseHeaders: {X-Stamp: middleware}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: shop
  annotations: {traefik.ingress.kubernetes.io/router.middlewares: default-header@kubernetescrd}
spec:
  ingressClassName: traefik
  rules:
  - host: shop.test
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}
`

// pluginRoute works only with Traefik.
const pluginRoute = `
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata: {name: plugin}
spec: {plugin: {stamp: {text: plugin}}}
---
apiVersion: traefik.io/v1alpha1
kind: IngressRoute
metadata: {name: wiki}
spec:
  routes:
  - {match: 'Host("wiki.test")', kind: Rule, middlewares: [{name: plugin}], services: [{name: shop, port: 80}]}
`

// startWithPool starts a node that has floating addresses.
func startWithPool(t lab.TB) []*lab.Host {
	flags := []string{"--address-pool", "192.168.77.200-192.168.77.209"}
	return []*lab.Host{lab.Start(t, lab.Options{Name: "m1", Switch: lab.NewSwitch(t), Flags: flags})}
}

// traefikOnNewCluster follows "Keep Traefik" in docs/start/k3s.md. Traefik's objects conflict with none of Troupe's.
func traefikOnNewCluster(s site) {
	s.apply(s.Troupe("manifest", "local-path"))
	installTraefik(s)
	s.web("shop", 1)
	s.apply(portableRoute)
	checkBothControllers(newVisitor(s))
}

// traefikAfterK3sManifest follows the same section on a cluster whose built-in ingress already serves the class traefik.
func traefikAfterK3sManifest(s site) {
	s.apply(s.Troupe("manifest", "k3s"))
	s.web("shop", 1)
	s.apply(portableRoute)
	v := newVisitor(s)
	v.expect("ingress/shop", "shop.test", http.StatusOK, "middleware")

	s.Troupe("delete", "ingressclass", "traefik")
	installTraefik(s, "--force-conflicts")
	checkBothControllers(v)
}

// installTraefik fails on existing objects as Helm 4 does: it applies the CRDs server-side, and creates the rest.
func installTraefik(s site, crdFlags ...string) {
	reference := s.module("current", traefikModule).file("docs/content/reference/dynamic-configuration")
	s.Troupe(append([]string{"apply", "--server-side", "--field-manager", "helm", "-f", reference + "/kubernetes-crd-definition-v1.yml"}, crdFlags...)...)
	s.Troupe("create", "-f", reference+"/kubernetes-crd-rbac.yml")
	s.TroupeIn(traefikController, "create", "-f", "-")
	s.rolledOut("default", "deployment/traefik")
}

// checkBothControllers checks that Traefik serves both routes, and then moves the Ingress to the built-in ingress.
func checkBothControllers(v visitor) {
	v.apply(pluginRoute)
	v.expect("service/traefik", "wiki.test", http.StatusOK, "plugin")
	v.expect("service/traefik", "shop.test", http.StatusOK, "middleware")
	v.await("ingress/shop", statusAddress, v.field(statusAddress, "service/traefik"))

	v.Troupe("patch", "ingress/shop", "-p", `{"spec": {"ingressClassName": "troupe"}}`)
	v.expect("service/traefik", "shop.test", http.StatusNotFound, "")
	v.expect("ingress/shop", "shop.test", http.StatusOK, "middleware")
	v.expect("service/traefik", "wiki.test", http.StatusOK, "plugin")
}

const statusAddress = "{.status.loadBalancer.ingress[0].ip}"

// visitor sends requests to a site from another host of its network.
type visitor struct {
	site
	client *http.Client
}

func newVisitor(s site) visitor {
	return visitor{s, lab.NewHost(s.t, lab.Options{Switch: s.Options.Switch}).HTTP()}
}

// expect waits until a request for host, at the address in the object's status, gets the status and the header X-Stamp.
func (v visitor) expect(object, host string, status int, stamp string) {
	v.eventually(host+" responds at the address of "+object, func() error {
		request, err := http.NewRequest(http.MethodGet, "http://"+v.field(statusAddress, object)+"/", nil)
		must.Succeed(v.t, err)
		request.Host = host
		request.Close = true // an open connection would hide a change of the port's owner
		response, err := v.client.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if got := response.Header.Get("X-Stamp"); response.StatusCode != status || got != stamp {
			return fmt.Errorf("%s: %s with the stamp %q, want %d with %q", request.URL, response.Status, got, status, stamp)
		}
		return nil
	})
}
