package composenet

import (
	"strings"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
)

func named(name string, policy *networkingv1.NetworkPolicy) *networkingv1.NetworkPolicy {
	policy.Annotations = map[string]string{ContainerNameAnnotation: name}
	return policy
}

func TestAContainerNameIsUniqueOnANetwork(t *testing.T) {
	c := newCluster(t)
	c.up("admin", creating("proxy"))
	c.up("admin", named("web", external("shop")))
	c.up("admin", named("web", external("shop")))
	c.expectRefusal("admin", named("web", external("copy")), `project shop in namespace shop already has the container name "web" on network "proxy"`)
	c.up("other", named("web", creating("other"))) // a separate network
	c.up("admin", named("copy-web", external("copy")))
	c.expectRefusal("admin", named("web", external("copy")), "already has the container name")
	c.down("shop")
	c.up("admin", named("web", external("copy")))
}

func TestContainerNamesOfOlderClients(t *testing.T) {
	c := newCluster(t)
	c.aliases = map[string][]string{"shop": {"web"}, "twin": {"web"}, "blog": {"app", "blog-app-1"}}
	for _, namespace := range []string{"shop", "twin", "blog"} {
		c.up("admin", external(namespace))
	}
	c.expectRefusal("admin", named("web", external("copy")), "already has the container name")
	c.up("admin", named("app", external("wiki"))) // only the name of blog's service
	c.up("admin", named("web", external("twin")))
	if len(c.warnings) != 1 || !strings.Contains(c.warnings[0], "project shop") {
		t.Errorf("got the warnings %q, want one about the name that twin already shares", c.warnings)
	}
}
