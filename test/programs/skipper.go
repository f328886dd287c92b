package main

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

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

// skipper sees Skipper forward from every machine to every pod, while there is an Ingress.
func skipper(s site) {
	s.Troupe("label", "nodes", "--all", "kubernetes.io/role=worker") // which its manifest selects
	// One object is of a kind that Kubernetes has dropped. As there, the others are applied.
	_, said, _ := s.TryTroupe("", "apply", "-f", s.module("current", "github.com/zalando/skipper").file("docs/kubernetes/deploy/daemonset"))
	if !strings.Contains(said, "PodSecurityPolicy") {
		s.t.Fatalf("its PodSecurityPolicy is not refused: %s", said)
	}
	s.rolledOut("kube-system", "daemonset/skipper-ingress")

	s.web("routed", 3)
	s.apply(ingress)
	for _, h := range s.hosts {
		silent := strings.Fields(s.field("{.items[*].metadata.name}", "pods", "-l", "app=routed"))
		s.eventually("every pod answers by way of "+h.Name, func() error {
			body, err := routed(s, h, http.StatusOK)
			if err != nil {
				return err
			}
			if silent = slices.DeleteFunc(silent, func(pod string) bool { return strings.Contains(body, "host: "+pod) }); len(silent) > 0 {
				return fmt.Errorf("not %v", silent)
			}
			return nil
		})
	}
	s.Troupe("delete", "ingress", "routed")
	for _, h := range s.hosts {
		s.eventually("the route is gone on "+h.Name, func() error {
			_, err := routed(s, h, http.StatusNotFound)
			return err
		})
	}
}

// routed asks a machine's Skipper for the Ingress's host.
func routed(s site, at *lab.Host, status int) (string, error) {
	request, err := http.NewRequest(http.MethodGet, fmt.Sprintf("http://%s:9999/", at.Addr), nil)
	s.must(err)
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
