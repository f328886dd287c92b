package feed_test

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/api/ingressapi"
	"github.com/troupe-sh/troupe/cluster/feed"
	"github.com/troupe-sh/troupe/internal/must"
)

// A Gateway's configuration reaches the nodes in a ConfigMap that lists its Secrets. A ConfigMap of that name in a
// tenant's namespace must not expose any Secret. The fixtures are in remote_test.go: h is the committed state, s a
// server, and m the worker. The helper secret creates Secrets in the namespace default. Only key.Namespace, where
// Troupe writes the configuration, is trusted.
func TestANodeSeesOnlyTheSecretsThatGatewaysMayUse(t *testing.T) {
	key := gatewayapi.ConfigKey(api.Key{Namespace: "infra", Name: "web"})
	config := func(namespace, secret string) *corev1.ConfigMap {
		c := configMap(key.Name, "")
		c.Namespace, c.Data = namespace, map[string]string{gatewayapi.SummaryData: `{"secrets": ["default/` + secret + `"]}`}
		return c
	}
	h, dir := newHistory(t), t.TempDir()
	h.set(node("n1", ""), secret("a", "1"), secret("b", "1"), secret("c", "1"), config("default", "c"))
	s := h.serve("s1", bookmarkInterval)
	m := follow(t, "n1", dir, s)
	// expect checks the names of the ConfigMaps and Secrets in the worker's replica.
	expect := func(when string, want ...string) {
		t.Helper()
		publish(h, s)
		must.Eventually(t, time.Minute, "the node has caught up", func() bool { return m.Status().At == feed.Position{Epoch: h.state.Epoch(), Seq: h.state.Seq()} })
		var got []string
		for _, r := range append(m.Hub().List(api.ConfigMaps, ""), m.Hub().List(api.Secrets, "")...) {
			got = append(got, r.Key.Name)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s, the node has %v, want %v", when, got, want)
		}
	}
	expect("with an imitation in another namespace")
	h.set(config(key.Namespace, "a"))
	expect("with a Gateway", key.Name, "a")

	m.Close()
	h.set(config(key.Namespace, "b"))
	m = follow(t, "n1", dir, s)
	expect("after a change during a restart", key.Name, "b")

	off := node("n1", "")
	off.Annotations = map[string]string{ingressapi.NodeAnnotation: ingressapi.NodeStatus{Disabled: true}.Annotation()}
	h.set(off)
	expect("with the ingress turned off")
	h.set(node("n1", ""))
	expect("with the ingress turned on", key.Name, "b")
	h.remove(config(key.Namespace, "b"))
	expect("after the deletion")
}
