package sdk

import "testing"

func TestQualifiedResource(t *testing.T) {
	for name, want := range map[string]string{
		"":                     "",
		"pods":                 "pods",
		"Pod":                  "pods",
		"deployment":           "deployments.apps",
		"deployments":          "deployments.apps",
		"deployments.apps":     "deployments.apps",
		"Ingress":              "ingresses.networking.k8s.io",
		"NetworkPolicy":        "networkpolicies.networking.k8s.io",
		"endpoints":            "endpoints",
		"events":               "events",
		"events.events.k8s.io": "events.events.k8s.io",
		"jobs.example.org":     "jobs.example.org",
		"widgets":              "widgets",
	} {
		if got := qualifiedResource(name); got != want {
			t.Errorf("%q: got %q, want %q", name, got, want)
		}
	}
}
