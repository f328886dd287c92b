package firewall

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/netproxy"
)

// This file handles the firewalls that are changed through their CLIs: firewalld and iptables-legacy. A
// firewall that gets allow rules is added to result.Made, and one that cannot be changed to result.Left.

// commandTimeout limits each run of a firewall's CLI.
const commandTimeout = 20 * time.Second

// run runs a program in the thread's network namespace.
func run(ctx context.Context, input, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	c := exec.CommandContext(ctx, name, args...)
	c.Stdin = strings.NewReader(input)
	var out, stderr strings.Builder
	c.Stdout, c.Stderr = &out, &stderr
	if err := c.Run(); err != nil {
		return out.String(), fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, strings.TrimSpace(stderr.String()))
	}
	return out.String(), nil
}

// firewalldTable is firewalld's nftables table. firewalld can rewrite it at any time, so allow rules are
// added through firewall-cmd.
const firewalldTable = "firewalld"

// syncTrustedZone adds a pod range to firewalld's trusted zone, or removes it unless the permanent
// configuration has it.
func (op operation) syncTrustedZone(ctx context.Context, pods string, result *netproxy.Admission) {
	const program, zone = "firewall-cmd", "--zone=trusted"
	trusts, err := queryResult(run(ctx, "", program, zone, "--query-source="+pods))
	switch {
	case err != nil && op.remove:
		return // firewalld is not running, so its runtime configuration is gone
	case err != nil: // reported below
	case op.remove && trusts:
		var permanent bool
		permanent, err = queryResult(run(ctx, "", program, "--permanent", zone, "--query-source="+pods))
		if err == nil && !permanent {
			_, err = run(ctx, "", program, zone, "--remove-source="+pods)
		}
	case !op.remove && !trusts:
		if !op.dryRun {
			_, err = run(ctx, "", program, zone, "--add-source="+pods)
		}
		const name = "zone trusted of firewalld"
		if err == nil && !slices.Contains(result.Made, name) {
			result.Made = append(result.Made, name)
		}
	}
	if err != nil {
		result.Left = append(result.Left, netproxy.Barrier{
			Firewall: "firewalld", Why: err.Error(),
			Remedy: fmt.Sprintf("%s --permanent %s --add-source=%s && %[1]s --reload", program, zone, pods),
		})
	}
}

// queryResult interprets the result of a firewall-cmd query, where exit code 1 means no.
func queryResult(_ string, err error) (bool, error) {
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 1 {
		return false, nil
	}
	return err == nil, err
}

// syncLegacy updates the rules in iptables-legacy. The kernel stores them separately from nftables, and
// sends no notifications for them. family is "ip" or "ip6".
func (op operation) syncLegacy(ctx context.Context, family string, result *netproxy.Admission) {
	names, err := os.ReadFile("/proc/thread-self/net/" + family + "_tables_names")
	if err != nil || !slices.Contains(strings.Fields(string(names)), "filter") {
		return // running iptables would create the table
	}
	needed := len(op.wanted(input)) > 0
	result.Mute = result.Mute || needed // the caller must poll
	program, err := legacyProgram(ctx, family+"tables")
	if err != nil && !needed {
		return // without the program, no rules can have been added
	}
	var listing string
	if err == nil {
		listing, err = run(ctx, "", program, "-w", "-S")
	}
	c := parseListing(listing)
	var script strings.Builder
	var made []string
	op.forEachEdit(c, func(name string, e edit, wanted []allowRule) {
		for _, i := range slices.Backward(e.remove) {
			fmt.Fprintf(&script, "-D %s %d\n", name, i+1) // iptables numbers rules from 1
		}
		if e.insert {
			made = append(made, "chain "+name+" of "+family+"tables-legacy")
			for i, p := range wanted {
				fmt.Fprintf(&script, "-I %s %d %s-m comment --comment %s -j ACCEPT\n", name, e.at+i+1, p.args(), p.tag())
			}
		}
	})
	if err == nil && script.Len() > 0 && !op.dryRun {
		_, err = run(ctx, "*filter\n"+script.String()+"COMMIT\n", program+"-restore", "-w", "--noflush")
	}
	if err != nil {
		result.Left = append(result.Left, netproxy.Barrier{
			Firewall: "table filter of " + family + "tables-legacy", Why: err.Error(),
			Remedy: "add rules to the FORWARD and INPUT chains that accept " + op.traffic(),
		})
		return
	}
	result.Made = append(result.Made, made...)
}

// legacyProgram returns the name of the iptables binary that uses the legacy backend.
func legacyProgram(ctx context.Context, plain string) (string, error) {
	named := plain + "-legacy"
	if _, err := exec.LookPath(named); err == nil {
		return named, nil
	}
	version, err := run(ctx, "", plain, "--version")
	if err == nil && strings.Contains(version, "nf_tables") {
		err = errors.New("it has rules, but this program is not installed: " + named)
	}
	return plain, err
}

// parseListing reads what "iptables -S" prints.
func parseListing(listing string) chains {
	hooks := map[string]hook{"INPUT": input, "FORWARD": forward, "OUTPUT": output}
	c := chains{}
	for line := range strings.Lines(listing) {
		words := strings.Fields(line)
		if len(words) < 2 {
			continue
		}
		name := words[1]
		current := c[name]
		switch words[0] {
		case "-N": // a user-defined chain
			current.hook = noHook
		case "-P": // the policy of a built-in chain
			current.hook = hooks[name]
			current.drops = slices.Contains(words, "DROP")
		case "-A":
			current.rules = append(current.rules, parseRule(words[2:]))
		}
		c[name] = current
	}
	return c
}

// parseRule parses a rule's arguments. It skips quoted text, which is a comment or a log prefix.
func parseRule(words []string) (r rule) {
	quoted := false
	for i := 0; i < len(words); i++ {
		word := words[i]
		if quoted || strings.HasPrefix(word, `"`) {
			loneOpeningQuote := !quoted && word == `"`
			quoted = !strings.HasSuffix(word, `"`) || loneOpeningQuote
			continue
		}
		next := ""
		if i+1 < len(words) {
			next = words[i+1]
		}
		switch word {
		case "-j", "-g":
			r.action, r.to = parseTarget(word, next)
			r.logs = next == "LOG" || next == "NFLOG"
			i++
		case "--comment":
			r.tag = tagOf(next)
		case "-m":
			r.conditional = r.conditional || next != "comment"
			i++
		case "-s", "-d", "-i", "-o", "-p", "-f", "!":
			r.conditional = true
		}
	}
	return r
}

func parseTarget(flag, name string) (verdict, string) {
	switch name {
	case "ACCEPT":
		return accept, ""
	case "DROP", "REJECT":
		return refuse, ""
	case "RETURN":
		return returnToCaller, ""
	case "NFQUEUE", "QUEUE":
		return dynamic, ""
	}
	if flag == "-g" {
		return goTo, name
	}
	return jump, name // targets such as LOG and MARK act like empty chains
}
