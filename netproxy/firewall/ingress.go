package firewall

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/netproxy"
)

// ingressPrefix begins the comments of the rules for the ingress's ports.
const ingressPrefix = tagPrefix + "ingress-"

// richRulePrefix marks Troupe's rich rules in firewalld. A positive priority puts them behind the zone's deny rules.
const richRulePrefix = `rule priority="30117" `

func isIngressRule(r rule) bool { return strings.HasPrefix(r.tag, ingressPrefix) }

// syncIngressPorts opens the ingress's ports in firewalld's default zone, until its next reload, and
// closes those that are no longer needed. It reports added rules in result.Made, and a failure in result.Left.
func (f *Firewalls) syncIngressPorts(ctx context.Context, op operation, result *netproxy.Admission) {
	const program = "firewall-cmd"
	nothingToSync := len(op.required.Ingress) == 0 && f.noRichRules.Load()
	if op.dryRun || nothingToSync {
		return
	}
	var wanted []string
	for _, port := range op.required.Ingress {
		wanted = append(wanted, fmt.Sprintf(`%sport port="%d" protocol="tcp" accept`, richRulePrefix, port))
	}
	listed, err := run(ctx, "", program, "--list-rich-rules")
	if err != nil && len(wanted) == 0 {
		return // if firewalld does not run, it has lost the rules
	}
	existing := strings.Split(listed, "\n")
	for _, r := range existing {
		if strings.HasPrefix(r, richRulePrefix) && !slices.Contains(wanted, r) {
			_, removeErr := run(ctx, "", program, "--remove-rich-rule="+r)
			err = errors.Join(err, removeErr)
		}
	}
	added := false
	for _, r := range wanted {
		if err == nil && !slices.Contains(existing, r) {
			_, err = run(ctx, "", program, "--add-rich-rule="+r)
			added = true
		}
	}
	f.noRichRules.Store(err == nil && len(wanted) == 0)
	switch {
	case err != nil:
		result.Left = append(result.Left, netproxy.Barrier{
			Firewall: "firewalld", Why: err.Error(), Remedy: program + " --permanent --add-service=http --add-service=https && " + program + " --reload",
		})
	case added:
		result.Made = append(result.Made, "the default zone of firewalld")
	}
}
