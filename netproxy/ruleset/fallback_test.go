package ruleset

import (
	"testing"

	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
)

func TestUnreadyEndpointsAreTheLastResort(t *testing.T) {
	const unreadyIP, otherIP = "10.64.0.2", "10.64.0.3"
	web := service("web")
	web.Annotations = map[string]string{dockercompat.UnreadyFallbackAnnotation: "true"}
	stopped := func(c *discoveryv1.EndpointConditions) { c.Serving = new(false) }
	for name, c := range map[string]struct {
		other discoveryv1.Endpoint
		want  string
	}{
		"a ready pod":    {endpoint(otherIP, "n1"), otherIP},
		"a draining pod": {endpoint(otherIP, "n1", terminating), otherIP},
		"a stopped pod":  {endpoint(otherIP, "n1", terminating, stopped), unreadyIP},
	} {
		got := computeWithEndpoints(web, []discoveryv1.Endpoint{endpoint(unreadyIP, "n1", unready), c.other}).Ports[0].Any
		if len(got) != 1 || got[0].Addr.String() != c.want {
			t.Errorf("beside %s: got %+v, want only %s", name, got, c.want)
		}
	}
}
