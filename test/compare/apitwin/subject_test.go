//go:build integration && long

package apitwin

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

// subject is the objects that a request is about, on one server. They share a label.
type subject struct {
	resource   *resource
	serial     serial
	objects    []object // as they are sent; the request names the first
	bystanders []string // the paths of objects that no request selects
	created    string   // the resourceVersion of the first object's creation
}

func newSubject(r *resource, count int) subject {
	s := subject{resource: r, serial: nextSerial()}
	if r != nil && r.sample() != nil {
		s.objects = []object{r.sample().labelled(s.serial, s.serial.name())}
		for len(s.objects) < count {
			s.objects = append(s.objects, r.sample().labelled(nextSerial(), s.serial.name()))
		}
	}
	return s
}

func (s subject) name() string {
	if len(s.objects) == 0 {
		return s.serial.name()
	}
	return text(s.objects[0], "metadata", "name")
}

func (s subject) path() string { return s.resource.collection(namespace) + "/" + s.name() }

func (s subject) createOn(server *server) (subject, error) {
	for i, o := range s.objects {
		created, err := server.call(http.MethodPost, s.resource.collection(namespace), o)
		if err != nil {
			return s, err
		}
		if i == 0 {
			s.created = text(created, "metadata", "resourceVersion")
		}
	}
	return s, nil
}

func (s subject) deleteOn(server *server) {
	for _, o := range s.objects {
		path := s.resource.collection(namespace) + "/" + text(o, "metadata", "name")
		_, _ = server.call(http.MethodDelete, path+"?gracePeriodSeconds=0", nil) // the request may have deleted it
	}
}

// createBystanders creates objects that stay until the test ends: one with another label, and one with label in
// another namespace. It returns their paths.
func createBystanders(t *testing.T, r *resource, label string) (paths []string) {
	if r.sample() == nil {
		return nil
	}
	objects := map[string]object{namespace: r.sample().labelled(nextSerial(), "bystander")}
	if r.Namespaced {
		moved := strings.ReplaceAll(string(format(r.sample().labelled(nextSerial(), label))), `"namespace":"`+namespace, `"namespace":"`+otherNamespace)
		objects[otherNamespace] = parse([]byte(moved))
	}
	for _, in := range slices.Sorted(maps.Keys(objects)) {
		path := r.collection(in) + "/" + text(objects[in], "metadata", "name")
		paths = append(paths, path)
		for _, s := range []*server{troupe, kubernetes} {
			must.Get(s.call(http.MethodPost, r.collection(in), objects[in]))(t)
			t.Cleanup(func() { _, _ = s.call(http.MethodDelete, path, nil) }) // a faulty request may have deleted it
		}
	}
	return paths
}

func (s subject) observeBystanders(server *server) object {
	intact := object{}
	for _, path := range s.bystanders {
		o, err := server.call(http.MethodGet, path, nil)
		intact[path] = err == nil && text(o, "metadata", "deletionTimestamp") == ""
	}
	return intact
}
