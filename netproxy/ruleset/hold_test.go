package ruleset

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
)

// A Service that scales to zero holds new connections in a queue until a pod is ready. always is set while its
// workload drains or sleeps. The agent gives up on a held packet by setting RefuseMark. newKernel (trace_test.go)
// interprets the rules, and 203.0.113.5 is the load balancer's IP. The Service (ruleset_test.go) is at 10.96.0.20:80
// and node port 30080, with target port 8080. tcp takes a source, a destination and a port, and outsider is
// 198.51.100.7.
func TestHeldConnections(t *testing.T) {
	limited := func(s *corev1.Service) { s.Spec.LoadBalancerSourceRanges = []string{"198.51.100.0/24"} }
	ready, terminating := endpoint("10.64.0.2", env.Node), endpoint("10.64.0.2", env.Node, terminating)
	expired := tcp(pod, "10.96.0.20", 80)
	expired.packetMark = RefuseMark
	for _, c := range []struct {
		name     string
		always   bool
		endpoint discoveryv1.Endpoint
		packet   packet
		want     string
	}{
		{"a ready endpoint is used", false, ready, tcp(pod, "10.96.0.20", 80), "forwarded to 10.64.0.2:8080"},
		{"a terminating endpoint is not used", false, terminating, tcp(pod, "10.96.0.20", 80), "held"},
		{"a draining Service uses no endpoint", true, ready, tcp(pod, "10.96.0.20", 80), "held"},
		{"node port", true, ready, tcp(outsider, nodeIP, 30080), "held"},
		{"inside the source ranges", true, ready, tcp(outsider, "203.0.113.5", 80), "held"},
		{"outside the source ranges", true, ready, tcp("203.0.113.77", "203.0.113.5", 80), "dropped"},
		{"a packet that the agent has refused", true, ready, expired, "refused"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := service("web", loadBalancer, limited)
			plan := planOf(t, s, ready)
			table := plan.Wanted()
			rules := compute(t, s, c.endpoint)
			rules.Hold(c.always)
			change, _, err := plan.Set("default/web", rules)
			if err == nil {
				err = table.Apply(change)
			}
			if err != nil {
				t.Fatal(err)
			}
			if got := newKernel(t, table, nodeIP, gateway).send(c.packet).String(); got != c.want {
				t.Errorf("got %q, want %q in\n%s", got, c.want, table)
			}
			if err := table.Apply(set(t, plan, s, ready)); err != nil || table.String() != planOf(t, s, ready).Wanted().String() {
				t.Errorf("the rules do not return to those of a plain Service (error: %v):\n%s", err, table)
			}
		})
	}
}
