//go:build integration && long

package apitwin

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

func allTestsRun() bool {
	return flag.Lookup("test.run").Value.String() == "" && flag.Lookup("test.skip").Value.String() == ""
}

func TestEveryParameterHasOptions(t *testing.T) {
	var known []string
	for _, group := range parameterGroups {
		known = append(known, group.parameters...)
	}
	for _, o := range operations {
		for _, name := range o.parameters {
			if !slices.Contains(known, name) {
				t.Errorf("%s %s: parameterGroups lacks %s", o.method, o.path, name)
			}
		}
	}
}

// This test and the next precede the writes, whose CRDs and APIServices change discovery.
func TestPathsWithoutResources(t *testing.T) {
	all := withVerbs("")
	// Kubernetes serves these paths too, but its OpenAPI document omits them.
	for _, path := range []string{
		"/", "/healthz", "/healthz/ping", "/livez", "/livez/ping", "/readyz", "/readyz/ping", "/openapi/v3", "/api", "/apis",
		"/apis/twin.example/", "/apis/twin.example/v1/", "/apis/absent.example/", "/apis/apps/v9/", "/absent",
	} {
		all = append(all, &operation{method: http.MethodGet, path: path})
	}
	compareOperations(t, all, func(*testing.T, *resource) comparison {
		return func(c combination) (ours, theirs object) {
			return onBoth(func(s *server) object { return exchange{s, c.operation, c.plan(), subject{}}.get() })
		}
	})
}

// Clients generate code from the OpenAPI document, and validate manifests against it.
func TestOpenAPI(t *testing.T) {
	report := newReport(t)
	for _, path := range []string{"/openapi/v2", "/openapi/v3/api/v1", "/openapi/v3/apis/apps/v1", "/openapi/v3/apis/twin.example/v1"} {
		ours, theirs := onBoth(func(s *server) object {
			whole, err := s.call(http.MethodGet, path, nil)
			if err != nil {
				t.Error(err)
			}
			components, _ := whole["components"].(object)
			return object{"paths": whole["paths"], "definitions": whole["definitions"], "schemas": components["schemas"]}
		})
		report.compare("openapi "+path, ours, theirs)
	}
}

func TestReads(t *testing.T) {
	all := withVerbs("get", "list", "connect")
	for _, o := range all {
		if o.verb == "get" && o.subresource == "" {
			o.parameters = append(o.parameters, "resourceVersion") // Kubernetes reads it, but its OpenAPI document omits it
		}
	}
	compareOperations(t, all, func(t *testing.T, r *resource) comparison {
		shared, absent := newSubject(r, 3), newSubject(r, 1)
		createBystanders(t, r, shared.serial.name())
		subjects := map[*server]subject{}
		for _, s := range []*server{troupe, kubernetes} {
			subjects[s] = must.Get(shared.createOn(s))(t)
			t.Cleanup(func() { shared.deleteOn(s) })
		}
		return func(c combination) (ours, theirs object) {
			return onBoth(func(s *server) object {
				e := exchange{s, c.operation, c.plan(), subjects[s]}
				if e.plan.absent {
					e.subject = absent
				}
				if c.operation.verb == "list" {
					return e.list()
				}
				return e.get()
			})
		}
	})
}

func TestWatches(t *testing.T) {
	all := withVerbs("watch")
	for _, list := range withVerbs("list") {
		if slices.Contains(list.resource.Verbs, "watch") {
			watch := *list
			watch.verb = "watch"
			all = append(all, &watch)
		}
	}
	compareOperations(t, all, withOwnSubject(func(e exchange) object {
		if !strings.Contains(e.operation.path, "/watch/") {
			e.plan.query.Set("watch", "true")
			if e.plan.http1 { // as the Python client sends it
				e.plan.query.Set("watch", "True")
			}
		}
		return e.watch()
	}))
}

func TestWrites(t *testing.T) {
	compareOperations(t, withVerbs("create", "update", "patch", "delete", "deletecollection"), withOwnSubject(exchange.write))
}

func withVerbs(verbs ...string) []*operation {
	return slices.DeleteFunc(slices.Clone(operations), func(o *operation) bool { return !slices.Contains(verbs, o.verb) })
}

// comparison returns the observations of a request on Troupe and on Kubernetes.
type comparison func(combination) (ours, theirs object)

// compareOperations compares the requests of the operations, in one subtest for each resource.
func compareOperations(t *testing.T, all []*operation, prepare func(*testing.T, *resource) comparison) {
	report := newReport(t)
	byResource := map[*resource][]combination{}
	selected := harness.Focus()
	for _, c := range combine(all, dimensionsOf) {
		if selected.MatchString(c.operation.path) {
			byResource[c.operation.resource] = append(byResource[c.operation.resource], c)
		}
	}
	if !slices.ContainsFunc(operations, func(o *operation) bool { return selected.MatchString(o.path) }) {
		t.Fatalf("no path matches %s", selected)
	}
	for r, combinations := range byResource {
		name := "paths"
		if r != nil {
			name = r.Name + "." + r.groupVersion.String()
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			compare := prepare(t, r)
			for _, c := range combinations {
				ours, theirs := compare(c)
				report.compare(c.String(), ours, theirs)
				checkMeaningful(t, report, c, theirs)
				if t.Failed() {
					return // the sample is wrong, or a server hangs
				}
			}
		})
	}
}

// checkMeaningful reports a request in which an early error hides options that count as covered.
func checkMeaningful(t *testing.T, report *report, c combination, theirs object) {
	response, _ := theirs["response"].(object)
	code, _ := response["code"].(int)
	if code == 0 || strings.Contains(string(format(theirs["events"])), context.DeadlineExceeded.Error()) {
		t.Errorf("%s: Kubernetes does not finish its response: %s", c, format(theirs))
	}
	o := c.operation
	needsNode := o.verb == "connect" || o.subresource == "log" || o.resource != nil && o.resource.Name == "componentstatuses"
	allOrdinary := !slices.ContainsFunc(c.options, func(a option) bool { return a.exclusive })
	if o.resource != nil && !needsNode && allOrdinary && code >= http.StatusBadRequest {
		report.add(difference{request: c.String(), field: "the expected success", kubernetes: string(format(response["body"]))})
	}
}

// withOwnSubject gives each request an object of its own.
func withOwnSubject(observe func(exchange) object) func(*testing.T, *resource) comparison {
	return func(t *testing.T, r *resource) comparison {
		bystanders := createBystanders(t, r, otherNamespace)
		return func(c combination) (ours, theirs object) {
			subject := newSubject(r, 1)
			subject.bystanders = bystanders
			return onBoth(func(s *server) object {
				e := exchange{s, c.operation, c.plan(), subject}
				defer subject.deleteOn(s)
				if !e.plan.absent {
					var err error
					if e.subject, err = subject.createOn(s); err != nil {
						t.Errorf("%s: %v", c, err)
					}
				}
				return observe(e)
			})
		}
	}
}

func onBoth(observe func(*server) object) (ours, theirs object) {
	var wg sync.WaitGroup
	wg.Go(func() { ours = observe(troupe) })
	theirs = observe(kubernetes)
	wg.Wait()
	return ours, theirs
}

// String returns the verb, the method, the path and the options, as listings match them.
func (c combination) String() string {
	var names []string
	for _, a := range c.options {
		if !strings.HasPrefix(a.name, "no ") || a.exclusive {
			names = append(names, a.name)
		}
	}
	return fmt.Sprintf("%s %s %s | %s", c.operation.verb, c.operation.method, c.operation.path, strings.Join(names, " | "))
}
