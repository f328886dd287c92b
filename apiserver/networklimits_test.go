package apiserver_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

func TestANamespaceAboveItsNetworkLimitCannotGrow(t *testing.T) {
	policy := func(name string, selectors int) string {
		var peers []string
		for i := range selectors {
			peers = append(peers, fmt.Sprintf(`{"namespaceSelector": {"matchLabels": {%q: "%d"}}}`, name, i))
		}
		return fmt.Sprintf(`{"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"namespace": "default", "name": %q},
			"spec": {"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [{"from": [%s]}]}}`, name, strings.Join(peers, ","))
	}
	s, expect := startWithTenant(t)
	var existing networkingv1.NetworkPolicy
	if err := yaml.Unmarshal([]byte(policy("old", 600)), &existing); err != nil {
		t.Fatal(err)
	}
	s.Change(command.Change{Op: command.Create, Key: api.KeyOf(&existing), Object: &existing})
	expect("tenant", http.MethodPost, tenantPolicies, policy("new", 1), http.StatusForbidden, "would have 601 distinct NetworkPolicy peers")
	expect("tenant", http.MethodPost, tenantPolicies, denyAllPolicy, http.StatusCreated, "")
	expect("tenant", http.MethodPatch, tenantPolicies+"/old", annotationPatch("other", "change"), http.StatusOK, "")
	expect("tenant", http.MethodDelete, tenantPolicies+"/old", "", http.StatusOK, "")
	expect("tenant", http.MethodPost, tenantPolicies, policy("new", 500), http.StatusCreated, "")
}
