//go:build integration && long

package apitwin

import (
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// operation is a method on a path of Kubernetes' OpenAPI document.
type operation struct {
	method, path       string
	verb               string   // as in RBAC, or "connect"; "" for a path without a resource
	parameters         []string // of the query
	consumes, produces []string
	kind               schema.GroupVersionKind // of the body
	resource           *resource               // nil for a path without a resource
	subresource        string
	allowsTenant       bool // on Kubernetes
}

// resource is an entry of Kubernetes' discovery.
type resource struct {
	metav1.APIResource
	groupVersion schema.GroupVersion
}

func (r *resource) custom() bool { return r.groupVersion.Group == "twin.example" }

// sample returns nil for a resource whose objects clients cannot create, or that is not stored.
func (r *resource) sample() *sample {
	if !slices.Contains(r.Verbs, "delete") {
		return nil
	}
	return samples[r.groupVersion.WithKind(r.Kind)]
}

func (r *resource) root() string {
	if r.groupVersion.Group == "" {
		return "/api/v1"
	}
	return "/apis/" + r.groupVersion.String()
}

// collection returns the path of the resource's objects in a namespace, if it has namespaces.
func (r *resource) collection(namespace string) string {
	if r.Namespaced {
		return r.root() + "/namespaces/" + namespace + "/" + r.Name
	}
	return r.root() + "/" + r.Name
}

// discover returns a server's resources, without subresources.
func (s *server) discover(t lab.TB) map[schema.GroupVersionResource]*resource {
	roots := []string{"/api/v1"}
	for _, group := range get[metav1.APIGroupList](t, s, "/apis").Groups {
		for _, version := range group.Versions {
			roots = append(roots, "/apis/"+version.GroupVersion)
		}
	}
	all := map[schema.GroupVersionResource]*resource{}
	for _, root := range roots {
		list := get[metav1.APIResourceList](t, s, root)
		gv := must.Get(schema.ParseGroupVersion(list.GroupVersion))(t)
		for _, r := range list.APIResources {
			if !strings.Contains(r.Name, "/") {
				all[gv.WithResource(r.Name)] = &resource{r, gv}
			}
		}
	}
	return all
}

func get[T any](t lab.TB, s *server, path string) (value T) {
	must.Succeed(t, json.Unmarshal(format(must.Get(s.call(http.MethodGet, path, nil))(t)), &value))
	return value
}

// openAPI holds the parts of an OpenAPI v2 document that the suite reads.
type openAPI struct {
	Paths       map[string]map[string]json.RawMessage // by path, and by method or "parameters"
	Parameters  map[string]parameter
	Definitions map[string]*definition
}

type parameter struct {
	Name, In string
	Ref      string `json:"$ref"`
}

var (
	document   openAPI // Kubernetes'
	operations []*operation
)

func loadOperations(t lab.TB) {
	lab.Eventually(t, waitTimeout, "Kubernetes publishes the CRDs", func() error {
		r := kubernetes.send(message{method: http.MethodGet, target: "/openapi/v2", user: administrator})
		if err := errors.Join(r.err(), json.Unmarshal(r.body, &document)); err != nil {
			return err
		}
		if document.Paths["/apis/twin.example/v1/regions"] == nil { // the last of testdata/setup.yaml
			return errors.New("the document lacks regions")
		}
		return nil
	})
	resources := kubernetes.discover(t)
	for _, template := range slices.Sorted(maps.Keys(document.Paths)) {
		for _, method := range slices.Sorted(maps.Keys(document.Paths[template])) {
			if method != "parameters" {
				operations = append(operations, readOperation(t, method, template, resources))
			}
		}
	}
}

var requestInfos = request.RequestInfoFactory{APIPrefixes: sets.NewString("api", "apis"), GrouplessAPIPrefixes: sets.NewString("api")}

func readOperation(t lab.TB, method, template string, resources map[schema.GroupVersionResource]*resource) *operation {
	var spec struct {
		Consumes, Produces []string
		Parameters         []parameter
		Action             string                  `json:"x-kubernetes-action"`
		Kind               schema.GroupVersionKind `json:"x-kubernetes-group-version-kind"`
	}
	must.Succeed(t, json.Unmarshal(document.Paths[template][method], &spec))
	var ofPath []parameter
	if raw := document.Paths[template]["parameters"]; raw != nil {
		must.Succeed(t, json.Unmarshal(raw, &ofPath))
	}
	o := &operation{method: strings.ToUpper(method), path: template, consumes: spec.Consumes, produces: spec.Produces, kind: spec.Kind}
	for _, p := range slices.Concat(spec.Parameters, ofPath) {
		if p.Ref != "" {
			p = document.Parameters[path.Base(p.Ref)]
		}
		if p.In == "query" {
			o.parameters = append(o.parameters, p.Name)
		}
	}
	info := must.Get(requestInfos.NewRequestInfo(&http.Request{Method: o.method, URL: &url.URL{Path: template}}))(t)
	if !info.IsResourceRequest {
		return o
	}
	o.verb, o.subresource = info.Verb, info.Subresource
	if spec.Action == "connect" {
		o.verb = "connect"
	}
	o.allowsTenant = strings.Contains(template, "{namespace}") && allowsTenant(t, info)
	if o.subresource == "scale" { // for a custom resource, the document names the parent's kind
		o.kind = schema.GroupVersionKind{Group: "autoscaling", Version: "v1", Kind: "Scale"}
	}
	if info.Resource == "bindings" { // the older path of pods/binding
		info.Resource, o.subresource = "pods", "binding"
	}
	o.resource = resources[schema.GroupVersionResource{Group: info.APIGroup, Version: info.APIVersion, Resource: info.Resource}]
	if o.resource == nil {
		t.Fatalf("discovery lacks the resource of %s", template)
	}
	if o.verb == "create" && samples[o.kind] == nil {
		t.Fatalf("testdata/samples.yaml lacks %s", o.kind)
	}
	if o.verb == "update" && len(o.resource.sample().change(o.subresource)) == 0 {
		t.Fatalf("testdata/samples.yaml lacks a change of %s/%s", info.Resource, o.subresource)
	}
	return o
}

func allowsTenant(t lab.TB, info *request.RequestInfo) bool {
	attributes := object{"namespace": namespace, "verb": info.Verb, "group": info.APIGroup, "resource": info.Resource, "subresource": info.Subresource}
	review := must.Get(kubernetes.call(http.MethodPost, "/apis/authorization.k8s.io/v1/subjectaccessreviews",
		object{"spec": object{"user": "system:serviceaccount:twin:tenant", "resourceAttributes": attributes}}))(t)
	return review["status"].(object)["allowed"] == true
}
