package hold_test

import (
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/netproxy/fake"
	"github.com/troupe-sh/troupe/netproxy/hold"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// A hold chain queues new connections to a Service that is scaled to zero. The table must report when such a chain
// comes and goes, and find it after an agent restart. On a kernel without packet queues, it omits the queue statement.
func TestTableTracksHoldChains(t *testing.T) {
	for name, unsupported := range map[string]error{"with a queue": nil, "without a queue": errors.New("no module")} {
		t.Run(name, func(t *testing.T) {
			kernel := fake.New()
			table, notified := hold.Track(kernel, func() error { return unsupported }), 0
			table.Notify(func() { notified++ })
			rules := ruleset.Compute(&corev1.Service{Spec: corev1.ServiceSpec{ClusterIP: "10.96.0.20", Ports: []corev1.ServicePort{{Port: 80}}}}, nil, "n1", "")
			// true holds connections even if an endpoint is ready.
			rules.Hold(true)
			chain, plan := rules.Ports[0].HoldChain(), ruleset.NewPlan(ruleset.Env{}, ruleset.NewRules())
			if _, _, err := plan.Set("web", rules); err != nil {
				t.Fatal(err)
			}
			// Repair returns the change from the given rules, here none, to the planned ones.
			if err := table.Change(t.Context(), plan.Repair(ruleset.NewRules())); err != nil {
				t.Fatal(err)
			}
			if queues := strings.Contains(kernel.Rules().String(), "queue"); !table.Holds(chain) || notified != 1 || queues != (unsupported == nil) {
				t.Errorf("holds: %t, %d notifications; want true, 1, and a queue only if supported. Rules:\n%s", table.Holds(chain), notified, kernel.Rules())
			}
			restarted := hold.Track(kernel, func() error { return unsupported })
			if found, err := restarted.Read(t.Context()); err != nil || !restarted.Holds(chain) || !plan.Repair(found).Empty() {
				t.Errorf("a restarted agent does not adopt the chain (error: %v)", err)
			}
			// An empty Service deletes the rules.
			removal, _, _ := plan.Set("web", ruleset.Service{})
			if err := table.Change(t.Context(), removal); err != nil || table.Holds(chain) || notified != 2 {
				t.Errorf("after the removal: error %v, holds: %t, %d notifications; want nil, false, 2", err, table.Holds(chain), notified)
			}
		})
	}
}
