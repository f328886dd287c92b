package apiserver_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
)

// startWithTenant (networkattachments_test.go) gives the user "tenant" all permissions in the namespace default. expect
// takes the user, method, path and body, and then the expected status and a part of the response.

// The policy "old" is stored without admission, and exceeds the namespace's limit on peers. Only writes that add peers
// are then rejected. The limit is 500 distinct peers with a namespaceSelector. denyAllPolicy has no peers.
func TestANamespaceAboveItsNetworkLimitCannotGrow(t *testing.T) {
	t.Parallel()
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

func manyPortsService(name string, ports int) string {
	var list []string
	for i := range ports {
		list = append(list, fmt.Sprintf(`{"name": "p%d", "port": %[1]d}`, i+1))
	}
	return fmt.Sprintf(`{"apiVersion": "v1", "kind": "Service", "metadata": {"name": %q}, "spec": {"selector": {"app": "web"}, "ports": [%s]}}`, name, strings.Join(list, ","))
}

// The Service's 500 ports count once per external address and per selected pod. Each rejected case just exceeds a
// limit. A namespace can have 20,000 ports (19,000 + 500 + 501 is more), 100,000 external addresses (500 × 201) and
// 250,000 pod matches (500 × 501).
func TestDryRunsAgreeWithWritesOnNetworkLimits(t *testing.T) {
	t.Parallel()
	const services, deployments = "/api/v1/namespaces/default/services", "/apis/apps/v1/namespaces/default/deployments"
	deployment := func(replicas int) string {
		return fmt.Sprintf(`{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": {"replicas": %d, "selector": {"matchLabels": {"app": "web"}},
			"template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "web"}]}}}}`, replicas)
	}
	ingress := func(addresses int) string {
		return fmt.Sprintf(`{"status": {"loadBalancer": {"ingress": [%s{"ip": "192.0.2.1"}]}}}`, strings.Repeat(`{"hostname": "a.example"},`, addresses-1))
	}
	s, expect := startWithTenant(t)
	// A request with this many ports could exceed the server's timeout on a busy machine.
	existing := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "old"}}
	for port := range int32(19_000) {
		existing.Spec.Ports = append(existing.Spec.Ports, corev1.ServicePort{Name: fmt.Sprint("p", port), Port: port + 1, Protocol: corev1.ProtocolTCP})
	}
	s.Change(command.Change{Op: command.Create, Key: api.KeyOf(existing), Object: existing})
	for _, c := range []struct {
		method, path, body string
		code               int
		text               string
	}{
		{http.MethodPost, services, manyPortsService("web", 500), http.StatusCreated, ""},
		{http.MethodPost, services, manyPortsService("large", 501), http.StatusForbidden, "Service ports, and the limit is 20000"},
		{http.MethodPatch, services + "/web", `{"spec": {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false}}`, http.StatusOK, ""},
		{http.MethodPatch, services + "/web/status", ingress(201), http.StatusForbidden, "external addresses"},
		{http.MethodPost, deployments, deployment(501), http.StatusForbidden, "250000 pod matches"},
		{http.MethodPost, deployments, deployment(0), http.StatusCreated, ""},
		{http.MethodPatch, deployments + "/web/scale", `{"spec": {"replicas": 501}}`, http.StatusForbidden, "250000 pod matches"},
		{http.MethodPatch, deployments + "/web/scale", `{"spec": {"replicas": 1}}`, http.StatusOK, ""},
	} {
		expect("tenant", c.method, c.path+"?dryRun=All", c.body, c.code, c.text)
		expect("tenant", c.method, c.path, c.body, c.code, c.text)
	}
}
