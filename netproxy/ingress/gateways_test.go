package ingress_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/netproxy/ingress"
)

// Nodes get each Gateway as a ConfigMap with its translated listeners and hosts. Here "own" has its own address, and
// "shared" uses the nodes' addresses. A scope is the set of hosts that one port of one Gateway serves. Flush returns
// the changes to the proxy's routing table or, with reset, the whole table. A nil entry is a deletion.
func TestThePlanFollowsGateways(t *testing.T) {
	secret := api.Key{Resource: api.Secrets, Namespace: "certs", Name: "tls"}
	objects := map[api.Key]api.Object{secret: &corev1.Secret{Data: map[string][]byte{corev1.TLSCertKey: []byte("chain")}}}
	plan := ingress.NewPlan("n1", func(key api.Key) api.Object { return objects[key] })
	// publish stores a Gateway's ConfigMap, or deletes it if summary is empty.
	publish := func(name, summary, hosts string) {
		key := gatewayapi.ConfigKey(api.Key{Namespace: "infra", Name: name})
		if delete(objects, key); summary != "" {
			objects[key] = &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name}, Data: map[string]string{
				gatewayapi.SummaryData: fmt.Sprintf(`{"namespace": "infra", "name": %q, %s}`, name, summary), gatewayapi.HostsData: hosts,
			}}
		}
		plan.See(key, nil)
	}
	const backend, certificate = "shop/a:web", "certs/tls"
	publish("own", `"address": "10.0.0.200", "listeners": [{"port": 443}]`,
		`[{"scope": "gateway/infra/own:443", "certificates": ["certs/tls"], "rules": [{"backends": [{"name": "shop/a:web", "weight": 1}]}]}]`)
	publish("shared", `"listeners": [{"port": 8080}]`, "null")
	for _, reset := range []bool{false, true} {
		if u, changed := plan.Flush(reset); !changed || len(u.Hosts) != 1 || u.Backends[backend] == nil || u.Certificates[certificate] == nil {
			t.Errorf("with reset %t: %+v; want one host with its backend and certificate", reset, u)
		}
	}
	// A listener is printed as {PORT TLS SCOPES SCOPES-BY-ADDRESS}.
	const want = "[{443 true [] map[10.0.0.200:[gateway/infra/own:443]]} {8080 false [gateway/infra/shared:8080] map[10.0.0.200:[]]}]"
	if got := fmt.Sprint(plan.Listeners()); got != want {
		t.Errorf("listeners %s, want %s", got, want)
	}

	publish("own", "", "")
	u, _ := plan.Flush(false)
	if len(u.Hosts) != 1 || !u.Hosts[0].Empty() || len(u.Backends) != 1 || u.Backends[backend] != nil || len(u.Certificates) != 1 || u.Certificates[certificate] != nil {
		t.Errorf("after the deletion: %+v; want the host, backend and certificate removed", u)
	}
	if publish("shared", "", ""); !plan.Empty() {
		t.Error("the plan is not empty without Gateways")
	}
}
