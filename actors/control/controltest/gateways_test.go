package controltest_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/actors/control/controltest"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
)

var gatewayResources = map[string]string{"GatewayClass": gatewayapi.Classes, "Gateway": gatewayapi.Gateways, "HTTPRoute": gatewayapi.HTTPRoutes}

type gatewayWorld struct{ *controltest.World }

// runWithGateways starts a control tree with the CRDs, and a node that serves port 80.
func runWithGateways(t *testing.T, body func(w gatewayWorld)) {
	controltest.Run(t, func(w *controltest.World) {
		gatewayWorld{w}.installCRDs()
		w.Put(&corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: "n1", Annotations: map[string]string{ingressapi.NodeAnnotation: ingressapi.NodeStatus{Ports: []uint16{80}}.Annotation()}},
			Status: corev1.NodeStatus{
				Addresses:  []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "10.0.0.1"}},
				Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
			},
		})
		body(gatewayWorld{w})
	})
}

func (w gatewayWorld) installCRDs() {
	for kind, resource := range gatewayResources {
		scope := apiextensionsv1.NamespaceScoped
		if kind == "GatewayClass" {
			scope = apiextensionsv1.ClusterScoped
		}
		plural, _, _ := strings.Cut(resource, ".")
		w.Put(&apiextensionsv1.CustomResourceDefinition{ObjectMeta: metav1.ObjectMeta{Name: resource}, Spec: apiextensionsv1.CustomResourceDefinitionSpec{
			Group: gatewayapi.Group, Scope: scope, Names: apiextensionsv1.CustomResourceDefinitionNames{Kind: kind, Plural: plural},
			Versions: []apiextensionsv1.CustomResourceDefinitionVersion{{Name: "v1", Served: true, Storage: true}},
		}})
	}
}

// create stores a Gateway API object. fields is YAML for its spec and status.
func (w gatewayWorld) create(kind, name, fields string) api.Key {
	w.T.Helper()
	o := &api.Custom{Resource: gatewayResources[kind]}
	data, err := yaml.YAMLToJSON(fmt.Appendf(nil, "{apiVersion: %s/v1, kind: %s, metadata: {name: %s, generation: 1}, %s}", gatewayapi.Group, kind, name, fields))
	if err != nil || o.UnmarshalJSON(data) != nil {
		w.T.Fatalf("%s: %v", fields, err)
	}
	if kind != "GatewayClass" {
		o.SetNamespace("default")
	}
	w.Must(command.Change{Op: command.Create, Key: api.KeyOf(o), Object: o})
	w.Advance(time.Second)
	return api.KeyOf(o)
}

func (w gatewayWorld) createClass() api.Key {
	return w.create("GatewayClass", "troupe", "spec: {controllerName: "+gatewayapi.Controller+"}")
}

func (w gatewayWorld) createGateway() api.Key {
	return w.create("Gateway", "web", "spec: {gatewayClassName: troupe, listeners: [{name: http, port: 80, protocol: HTTP}]}")
}

func (w gatewayWorld) status(key api.Key) string {
	data, _ := json.Marshal(w.Get(key).(*api.Custom).Object["status"])
	return string(data)
}

// want checks that got contains each of words.
func (w gatewayWorld) want(got string, words ...string) {
	w.T.Helper()
	for _, word := range words {
		if !strings.Contains(got, word) {
			w.T.Errorf("want %q in %s", word, got)
		}
	}
}

// The controller publishes a Gateway's routes to the nodes in a ConfigMap. w.Why is the output of "troupe why", and
// w.Fail restarts the controller.
func TestAGatewayIsPublishedWhileItsClassExists(t *testing.T) {
	runWithGateways(t, func(w gatewayWorld) {
		gateway := w.createGateway()
		config := gatewayapi.ConfigKey(gateway)
		w.want(w.Why(gateway), "the GatewayClass troupe does not exist")
		class := w.createClass()
		w.want(w.status(class), `"reason":"Accepted"`, `{"name":"HTTPRoute"}`)
		w.want(w.status(gateway), `"value":"10.0.0.1"`, `"observedGeneration":1,"reason":"Programmed"`)
		w.want(w.Why(gateway), "is served at 10.0.0.1")
		// Unsettled would mean that the status has no conditions yet, or reports a problem.
		if gatewayapi.Unsettled(w.Get(gateway).(*api.Custom)) {
			t.Errorf("unsettled: %s", w.status(gateway))
		}

		versions := func() string { return w.Get(gateway).GetResourceVersion() + " " + w.Get(config).GetResourceVersion() }
		before := versions()
		w.Fail("control/controllers/gateways")
		if w.Advance(time.Minute); versions() != before {
			t.Errorf("a restart changed the versions from %s to %s", before, versions())
		}
		w.Delete(config)
		if w.Advance(time.Second); w.Get(config) == nil {
			t.Error("the ConfigMap was not restored")
		}

		w.Delete(class)
		if w.Advance(time.Second); w.Get(config) != nil {
			t.Error("the ConfigMap outlived the class")
		}
		w.want(w.status(gateway), `"status":"Unknown","type":"Programmed"`)
	})
}

// A missing backend shows in the status immediately, but causes an Event only after 10 s, because a manifest may create
// the Service after the route.
func TestARouteKeepsAnotherControllersStatus(t *testing.T) {
	const foreign = `{"conditions":[],"controllerName":"example.org/other","future":1,"parentRef":{"name":"theirs"}}`
	runWithGateways(t, func(w gatewayWorld) {
		w.createClass()
		gateway := w.createGateway()
		route := w.create("HTTPRoute", "shop", "spec: {parentRefs: [{name: web}], rules: [{backendRefs: [{name: shop, port: 80}]}]}, status: {parents: ["+foreign+"]}")
		w.want(w.status(route), foreign, "BackendNotFound")
		w.want(w.Why(route), "the Service default/shop does not exist")
		if reasons := w.Reasons("default", "shop"); len(reasons) > 0 {
			t.Errorf("events before the Service had time to appear: %v, want none", reasons)
		}
		w.Advance(time.Minute)
		if reasons := w.Reasons("default", "shop"); !slices.ContainsFunc(reasons, func(r string) bool { return strings.HasPrefix(r, "BackendNotFound") }) {
			t.Errorf("events: %v", reasons)
		}

		w.Create(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "shop"}, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}}})
		w.Advance(time.Second)
		w.want(w.status(route), `"reason":"ResolvedRefs"`)
		w.want(w.Why(route), "a ready endpoint")
		w.want(w.Get(gatewayapi.ConfigKey(gateway)).(*corev1.ConfigMap).Data[gatewayapi.HostsData], "default/shop:")

		w.Delete(gateway)
		if w.Advance(time.Second); w.status(route) != `{"parents":[`+foreign+`]}` {
			t.Errorf("without the Gateway: %s", w.status(route))
		}
		w.want(w.Why(route), "the Gateway default/web does not exist")
	})
}
