package netproxy_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/troupe-sh/troupe/netproxy"
	"github.com/troupe-sh/troupe/netproxy/fake"
	"github.com/troupe-sh/troupe/netproxy/ruleset"
)

// A dual-stack node has a table of Service rules for each IP family. The gauge is their sum. Measure wraps the first
// table, and Add the second. Repair fills each empty table with the base rules, which exist even without Services.
func TestMetricsCoverBothTables(t *testing.T) {
	first, rules := netproxy.Measure(fake.New()), 0
	plan := ruleset.NewPlan(ruleset.Env{}, ruleset.NewRules())
	for _, table := range []netproxy.Table{first, first.Add(fake.New())} {
		if err := table.Change(t.Context(), plan.Repair(ruleset.NewRules())); err != nil {
			t.Fatal(err)
		}
		read, err := table.Read(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range read.Chains {
			rules += len(c.Rules)
		}
	}
	want := fmt.Sprintf(`# HELP troupe_service_rules Number of nftables rules that forward Service traffic on this node.
# TYPE troupe_service_rules gauge
troupe_service_rules %d
`, rules)
	if err := testutil.CollectAndCompare(first, strings.NewReader(want), "troupe_service_rules"); err != nil || rules == 0 {
		t.Errorf("the tables have %d rules; want more than 0, and the same in the gauge: %v", rules, err)
	}
}
