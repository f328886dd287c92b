package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/test/lab"
)

// patience is for what must happen, on a busy machine. Some programs look once a minute.
const patience = 3 * time.Minute

func (s site) eventually(what string, f func() error) {
	lab.Eventually(s.t, patience, what, func() error {
		s.must(s.interrupted())
		return f()
	})
}

// field is what a JSONPath selects of the objects.
func (s site) field(path string, objects ...string) string {
	return s.Troupe(append([]string{"get", "-o", "jsonpath=" + path}, objects...)...)
}

// await waits until the field of an object has the value.
func (s site) await(object, path, value string) {
	s.Troupe("wait", object, "--for", "jsonpath="+path+"="+value, "--timeout", patience.String())
}

// page waits until the API's answer at a path satisfies f.
func (s site) page(what, path string, f func([]byte) error) {
	client := s.Client().RESTClient()
	s.eventually(what, func() error {
		body, err := client.Get().RequestURI(path).Timeout(patience).DoRaw(context.Background())
		if err != nil {
			return fmt.Errorf("%w: %s", err, body)
		}
		return f(body)
	})
}

// has is satisfied by a page with all the texts.
func has(texts ...string) func([]byte) error {
	return func(body []byte) error {
		for _, text := range texts {
			if !strings.Contains(string(body), text) {
				return fmt.Errorf("no %q in: %.1000s", text, body)
			}
		}
		return nil
	}
}

// proxy is the API's path to what a service serves.
func proxy(namespace, service, port, path string) string {
	return fmt.Sprintf("/api/v1/namespaces/%s/services/%s:%s/proxy%s", namespace, service, port, path)
}
