package firewall

import (
	"fmt"
	"testing"
)

// Troupe's allow rules go after the administrator's specific deny rules, which must keep working, and before a
// catch-all deny. The comment "troupe-1" tags the current allow rule. "before N, without [I]" means: delete the rules
// at the indexes I, then insert at index N. The allow rules also go before trailing LOG rules, which are meant for
// denied packets. Indexes count the FORWARD rules from 0.
func TestAllowRulePlacement(t *testing.T) {
	for name, test := range map[string]struct {
		rules string // of iptables
		want  string
	}{
		"default accept":               {"-P FORWARD ACCEPT\n-A FORWARD -i eth0 -j DROP", "nothing to do"},
		"policy drop":                  {"-P FORWARD DROP\n-A FORWARD -i docker0 -j ACCEPT", "before 1, without []"},
		"after specific deny rules":    {"-P FORWARD DROP\n-A FORWARD -s 10.0.0.1/32 -j DROP\n-A FORWARD -j LOG --log-prefix \"no way \"", "before 1, without []"},
		"before a catch-all deny":      {"-P FORWARD ACCEPT\n-A FORWARD -i lo -j ACCEPT\n-A FORWARD -m comment --comment \"-s 1 no\" -j REJECT\n-A FORWARD -i lo -j ACCEPT", "before 1, without []"},
		"catch-all deny in a subchain": {"-P FORWARD ACCEPT\n-N end\n-A end -i lo -j RETURN\n-A end -j DROP\n-A FORWARD -i lo -j ACCEPT\n-A FORWARD -j end", "before 1, without []"},
		"catch-all accept comes first": {"-P FORWARD DROP\n-A FORWARD -j ACCEPT\n-A FORWARD -j DROP", "nothing to do"},
		"userspace queue":              {"-P FORWARD DROP\n-A FORWARD -j NFQUEUE --queue-num 1", "nothing to do"},
		"ufw's order": {`-P FORWARD DROP
-N before
-N logs
-N last
-A before -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A logs -m limit --limit 3/min --limit-burst 10 -j LOG --log-prefix "[UFW BLOCK] "
-A FORWARD -j before
-A FORWARD -j logs
-A FORWARD -j last`, "before 1, without []"},
		"up to date":               {"-P FORWARD DROP\n-A FORWARD -i lo -j DROP\n-A FORWARD -m comment --comment troupe-1 -j ACCEPT\n-A FORWARD -i docker0 -j ACCEPT", "nothing to do"},
		"outdated allow rule":      {"-P FORWARD DROP\n-A FORWARD -m comment --comment troupe-2 -j ACCEPT", "before 0, without [0]"},
		"deny rule appended later": {"-P FORWARD DROP\n-A FORWARD -m comment --comment troupe-1 -j ACCEPT\n-A FORWARD -i lo -j DROP", "before 1, without [0]"},
		"no longer needed":         {"-P FORWARD ACCEPT\n-A FORWARD -m comment --comment troupe-1 -j ACCEPT", "without [0]"},
		"partly loaded firewall":   {"-P FORWARD DROP\n-A FORWARD -j gone", "before 1, without []"},
	} {
		c := parseListing(test.rules)
		got := "nothing to do"
		if e, ok := c.planEdit(c["FORWARD"], []string{"troupe-1"}); ok {
			got = fmt.Sprintf("without %v", e.remove)
			if e.insert {
				got = fmt.Sprintf("before %d, %s", e.at, got)
			}
		}
		if got != test.want {
			t.Errorf("%s: %s, want %s", name, got, test.want)
		}
	}
}

// want is the indexes of the rules to delete, and whether the chain needs an edit.
func TestUnwantedAllowRulesAreRemoved(t *testing.T) {
	for rules, want := range map[string]string{
		"-P FORWARD DROP": "[] false",
		"-P FORWARD DROP\n-A FORWARD -i lo -j DROP\n-A FORWARD -m comment --comment troupe-1 -j ACCEPT": "[1] true",
	} {
		c := parseListing(rules)
		e, ok := c.planEdit(c["FORWARD"], nil)
		if got := fmt.Sprint(e.remove, " ", ok); got != want || e.insert {
			t.Errorf("%s: %+v %v, want %s", rules, e, ok, want)
		}
	}
}
