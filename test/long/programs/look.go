package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// waitTimeout allows for a busy machine, and for add-ons that poll once a minute.
const waitTimeout = 3 * time.Minute

func (s site) eventually(what string, f func() error) {
	lab.Eventually(s.t, waitTimeout, what, func() error {
		must.Succeed(s.t, s.interrupted())
		return f()
	})
}

// field evaluates a JSONPath expression on the objects.
func (s site) field(path string, objects ...string) string {
	return s.Troupe(append([]string{"get", "-o", "jsonpath=" + path}, objects...)...)
}

// await waits until the field of an object has the value.
func (s site) await(object, path, value string) {
	s.Troupe("wait", object, "--for", "jsonpath="+path+"="+value, "--timeout", waitTimeout.String())
}

// awaitResponse polls an API path until f accepts the response body.
func (s site) awaitResponse(what, path string, f func([]byte) error) {
	client := s.Client().RESTClient()
	s.eventually(what, func() error {
		body, err := client.Get().RequestURI(path).Timeout(waitTimeout).DoRaw(context.Background())
		if err != nil {
			return fmt.Errorf("%w: %s", err, body)
		}
		return f(body)
	})
}

// has returns a check that a body contains all the texts.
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

// proxy returns the API path that proxies to a Service.
func proxy(namespace, service, port, path string) string {
	return fmt.Sprintf("/api/v1/namespaces/%s/services/%s:%s/proxy%s", namespace, service, port, path)
}
