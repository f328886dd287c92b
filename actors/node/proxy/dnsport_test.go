package proxy_test

import (
	"net/netip"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api/dnsport"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// The node's DNS server listens on port 7453. With the "standard DNS port", two extra nftables chains make its
// traffic appear on port 53 to a CNI plugin's NetworkPolicies. An annotation of kube-system sets the default. Older
// clusters lack it, because their policies may allow only 7453. The world is in proxy_test.go.

func namespaceWithDNSPort(name, value string) *corev1.Namespace {
	ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}
	if value != "" {
		ns.Annotations = map[string]string{dnsport.Annotation: value}
	}
	return ns
}

func (w *world) expectStandardDNSPort(when string, want bool) {
	w.t.Helper()
	for _, hook := range []ruleset.Hook{ruleset.BeforeInputFilter, ruleset.AfterInputFilter} {
		if _, got := w.table.Rules().Chains[hook.String()]; got != want {
			w.t.Errorf("%s: the chain %s exists is %t, want %t", when, hook, got, want)
		}
	}
}

var dnsListener = netip.MustParseAddrPort("10.96.0.10:7453")

// ClusterDNSPort makes the node follow the annotation, whether or not another proxy implements Services.
// w.objects.put(o, true) stores an object before the start, and w.put afterwards.
func TestTheDNSPortFollowsTheCluster(t *testing.T) {
	for _, otherProxy := range []bool{false, true} {
		run(t, nil, func(w *world) {
			w.config.Env.DNS, w.config.Env.OtherProxy, w.config.ClusterDNSPort = dnsListener, otherProxy, true
			w.objects.put(namespaceWithDNSPort("kube-system", "true"), true)
			w.Start()
			w.expectStandardDNSPort("in a new cluster", true)
			w.put(namespaceWithDNSPort("kube-system", ""))
			w.expectStandardDNSPort("after the restore of an older cluster", false)
			w.put(namespaceWithDNSPort("tenant", "true"))
			w.expectStandardDNSPort("with a tenant's annotation", false)
			w.put(namespaceWithDNSPort("kube-system", "true"))
			w.expectStandardDNSPort("after the administrator's annotation", true)
		})
	}
}

// Without ClusterDNSPort, only the node's own setting, OtherPolicies, decides.
func TestTheNodesOwnDNSPortSettingWins(t *testing.T) {
	for cluster, own := range map[string]bool{"true": false, "": true} {
		run(t, nil, func(w *world) {
			w.config.Env.DNS, w.config.Env.OtherPolicies = dnsListener, own
			w.objects.put(namespaceWithDNSPort("kube-system", cluster), true)
			w.Start()
			w.expectStandardDNSPort("against the cluster's default", own)
		})
	}
}
