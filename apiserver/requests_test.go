package apiserver_test

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

// read returns the body of a successful GET.
func read(t *testing.T, c *http.Client, path string) string {
	t.Helper()
	r, err := c.Get("http://localhost" + path)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	if err != nil || r.StatusCode != http.StatusOK {
		t.Fatalf("GET %s: %s, %v: %s", path, r.Status, err, b)
	}
	return string(b)
}

// The series have Kubernetes' names and labels. The second create conflicts (409), and the watch has ended when
// apiserver_longrunning_requests is 0.
func TestRequestsAreCounted(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	c := s.HTTP()
	do := func(method, path, body string) {
		t.Helper()
		q, err := http.NewRequest(method, "http://localhost"+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		q.Header.Set("Content-Type", "application/json")
		r, err := c.Do(q)
		if err != nil {
			t.Fatal(err)
		}
		r.Body.Close()
	}
	do(http.MethodPost, "/api/v1/namespaces/default/configmaps", `{"metadata":{"name":"a"}}`)
	do(http.MethodPost, "/api/v1/namespaces/default/configmaps", `{"metadata":{"name":"a"}}`)
	do(http.MethodGet, "/api/v1/namespaces/default/configmaps/a", "")
	do(http.MethodGet, "/api/v1/namespaces/default/configmaps", "")
	do(http.MethodGet, "/api/v1/configmaps?watch=true&timeoutSeconds=1", "")
	for i := range 9 { // arbitrary paths and methods must not become labels
		do(http.MethodGet, fmt.Sprintf("/api/v1/made-up-%d", i), "")
		do(fmt.Sprintf("M%d", i), "/made-up", "")
	}
	const seriesFormat = `apiserver_request_total{code="%s",group="",resource="configmaps",scope="%s",subresource="",verb="%s",version="v1"} 1`
	want := []string{
		fmt.Sprintf(seriesFormat, "201", "resource", "POST"), fmt.Sprintf(seriesFormat, "409", "resource", "POST"), fmt.Sprintf(seriesFormat, "200", "resource", "GET"),
		fmt.Sprintf(seriesFormat, "200", "namespace", "LIST"), fmt.Sprintf(seriesFormat, "200", "cluster", "WATCH"),
		`apiserver_request_duration_seconds_count{group="",resource="configmaps",scope="resource",subresource="",verb="POST",version="v1"} 2`,
		`apiserver_current_inflight_requests{request_kind="readOnly"} 1`, // the scrape itself
		`apiserver_longrunning_requests 0`,
	}
	for deadline := time.Now().Add(time.Minute); ; { // a response may be read before it is counted
		page := read(t, c, "/metrics")
		missing := ""
		for _, line := range want {
			if !strings.Contains(page, "\n"+line+"\n") {
				missing = line
			}
		}
		if strings.Contains(page, "made-up") || strings.Contains(page, `"M1"`) {
			t.Fatal("an arbitrary path or method became a label")
		}
		if missing == "" {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("no %s in\n%s", missing, page)
		}
	}
}
