package main

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const ingress = `
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: routed}
spec:
  rules:
  - host: routed.test
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: routed, port: {number: 80}}}}
`

// skipper checks that Skipper on every node forwards to every pod, until the Ingress is deleted.
func skipper(s site) {
	s.Troupe("label", "nodes", "--all", "kubernetes.io/role=worker") // which its manifest selects
	// Kubernetes has removed PodSecurityPolicy. As with kubectl, the other objects are still applied.
	_, stderr, _ := s.TryTroupe("", "apply", "-f", s.module("current", "github.com/zalando/skipper").file("docs/kubernetes/deploy/daemonset"))
	if !strings.Contains(stderr, "PodSecurityPolicy") {
		s.t.Fatalf("its PodSecurityPolicy is not refused: %s", stderr)
	}
	s.rolledOut("kube-system", "daemonset/skipper-ingress")

	s.web("routed", 3)
	s.apply(ingress)
	for _, h := range s.hosts {
		unseen := strings.Fields(s.field("{.items[*].metadata.name}", "pods", "-l", "app=routed"))
		s.eventually("every pod answers by way of "+h.Name, func() error {
			body, err := getThroughSkipper(s, h, http.StatusOK)
			if err != nil {
				return err
			}
			if unseen = slices.DeleteFunc(unseen, func(pod string) bool { return strings.Contains(body, "host: "+pod) }); len(unseen) > 0 {
				return fmt.Errorf("not %v", unseen)
			}
			return nil
		})
	}
	s.Troupe("delete", "ingress", "routed")
	for _, h := range s.hosts {
		s.eventually("the route is gone on "+h.Name, func() error {
			_, err := getThroughSkipper(s, h, http.StatusNotFound)
			return err
		})
	}
}

// getThroughSkipper requests the Ingress's host from one node's Skipper, and expects status.
func getThroughSkipper(s site, at *lab.Host, status int) (string, error) {
	request, err := http.NewRequest(http.MethodGet, fmt.Sprintf("http://%s:9999/", at.Addr), nil)
	must.Succeed(s.t, err)
	request.Host = "routed.test"
	answer, err := s.HTTP().Do(request)
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	if answer.StatusCode != status {
		return "", fmt.Errorf("%s, want %d", answer.Status, status)
	}
	body, err := io.ReadAll(answer.Body)
	return string(body), err
}
