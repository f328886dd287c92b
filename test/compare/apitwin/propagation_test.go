//go:build integration && long

package apitwin

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestWrites compares the response to a delete. This test compares what the garbage collectors then do.
func TestPropagation(t *testing.T) {
	report := newReport(t)
	collections := map[string]string{
		"ConfigMap": "/api/v1/namespaces/" + namespace + "/configmaps",
		"Note":      "/apis/twin.example/v1/namespaces/" + namespace + "/notes",
	}
	apiVersions := map[string]string{"ConfigMap": "v1", "Note": "twin.example/v1"}
	for _, kinds := range [][2]string{{"ConfigMap", "ConfigMap"}, {"ConfigMap", "Note"}, {"Note", "ConfigMap"}} {
		for _, policy := range []string{"Background", "Foreground", "Orphan"} {
			t.Run(fmt.Sprint(kinds, policy), func(t *testing.T) {
				t.Parallel()
				names := [2]string{nextSerial().name(), nextSerial().name()}
				ownerPath, dependentPath := collections[kinds[0]]+"/"+names[0], collections[kinds[1]]+"/"+names[1]
				observe := func(s *server) object {
					create := func(i int, metadata object) object {
						metadata["name"] = names[i]
						return must.Get(s.call(http.MethodPost, collections[kinds[i]], object{"apiVersion": apiVersions[kinds[i]], "kind": kinds[i], "metadata": metadata}))(t)
					}
					owner := create(0, object{})
					reference := object{"apiVersion": apiVersions[kinds[0]], "kind": kinds[0], "name": names[0], "uid": text(owner, "metadata", "uid"), "blockOwnerDeletion": true}
					create(1, object{"ownerReferences": []any{reference}, "finalizers": []any{"twin.example/keep"}})
					s.awaitCollector(t, apiVersions[kinds[1]], kinds[1], collections[kinds[1]])
					must.Get(s.call(http.MethodDelete, ownerPath+"?propagationPolicy="+policy, nil))(t)

					var dependent object
					lab.Eventually(t, waitTimeout, "the dependent is deleted or orphaned", func() error {
						dependent = must.Get(s.call(http.MethodGet, dependentPath, nil))(t)
						metadata := dependent["metadata"].(object)
						if metadata["deletionTimestamp"] == nil && metadata["ownerReferences"] != nil {
							return fmt.Errorf("its metadata is %v", metadata)
						}
						return nil
					})
					seen := object{"dependent": mask(dependent["metadata"])}
					if policy == "Foreground" { // the owner waits for the dependent's finalizer
						seen["owner"] = mask(must.Get(s.call(http.MethodGet, ownerPath, nil))(t))
					}
					must.Get(s.call(http.MethodPatch, dependentPath, object{"metadata": object{"finalizers": nil}}))(t)
					s.awaitDeletion(t, ownerPath)
					return seen
				}
				report.compare("propagation "+t.Name(), observe(troupe), observe(kubernetes))
			})
		}
	}
}

// awaitCollector waits until the garbage collector has seen the existing objects of a kind. Kubernetes' finds a new
// CRD only after a while, and until then does not know its objects as dependents.
func (s *server) awaitCollector(t *testing.T, apiVersion, kind, collection string) {
	name := nextSerial().name()
	absentOwner := object{"apiVersion": "v1", "kind": "ConfigMap", "name": "absent", "uid": "absent"}
	must.Get(s.call(http.MethodPost, collection, object{"apiVersion": apiVersion, "kind": kind, "metadata": object{"name": name, "ownerReferences": []any{absentOwner}}}))(t)
	s.awaitDeletion(t, collection+"/"+name)
}

func (s *server) awaitDeletion(t *testing.T, path string) {
	lab.Eventually(t, waitTimeout, s.url+path+" is gone", func() error {
		if r := s.send(message{method: http.MethodGet, target: path, user: administrator}); r.code != http.StatusNotFound {
			return fmt.Errorf("status %d: %s", r.code, r.body)
		}
		return nil
	})
}
