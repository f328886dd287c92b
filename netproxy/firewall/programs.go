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

// programWait is how long a firewall's own program may take.
const programWait = 20 * time.Second

// run runs a program in the thread's network namespace.
func run(ctx context.Context, input, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, programWait)
	defer cancel()
	c := exec.CommandContext(ctx, name, args...)
	c.Stdin = strings.NewReader(input)
	var out, said strings.Builder
	c.Stdout, c.Stderr = &out, &said
	if err := c.Run(); err != nil {
		return out.String(), fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, strings.TrimSpace(said.String()))
	}
	return out.String(), nil
}

// firewalldTable is where firewalld keeps its rules, which it writes anew when it
// likes: who is to be let through is told to itself.
const firewalldTable = "firewalld"

// zone adds a pod range to firewalld's trusted zone, or removes it unless the permanent configuration has it.
func (w work) zone(ctx context.Context, pods string, done *netproxy.Admission) {
	const program, zone = "firewall-cmd", "--zone=trusted"
	trusts, err := answer(run(ctx, "", program, zone, "--query-source="+pods))
	switch {
	case err != nil && w.remove:
		return // it does not run, and what it was told for now is forgotten
	case err != nil:
	case w.remove && trusts:
		var forGood bool
		if forGood, err = answer(run(ctx, "", program, "--permanent", zone, "--query-source="+pods)); err == nil && !forGood {
			_, err = run(ctx, "", program, zone, "--remove-source="+pods)
		}
	case !w.remove && !trusts:
		if !w.look {
			_, err = run(ctx, "", program, zone, "--add-source="+pods)
		}
		if name := "zone trusted of firewalld"; err == nil && !slices.Contains(done.Made, name) {
			done.Made = append(done.Made, name)
		}
	}
	if err != nil {
		done.Left = append(done.Left, netproxy.Barrier{
			Firewall: "firewalld", Why: err.Error(),
			Remedy: fmt.Sprintf("%s --permanent %s --add-source=%s && %[1]s --reload", program, zone, pods),
		})
	}
}

// answer is what a query of firewall-cmd says: no is an exit code of 1.
func answer(_ string, err error) (bool, error) {
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == 1 {
		return false, nil
	}
	return err == nil, err
}

// legacy looks after the rules of iptables-legacy, which the kernel keeps apart from
// nftables, and says nothing of when they change. family is "ip" or "ip6".
func (w work) legacy(ctx context.Context, family string, done *netproxy.Admission) {
	names, err := os.ReadFile("/proc/thread-self/net/" + family + "_tables_names")
	if err != nil || !slices.Contains(strings.Fields(string(names)), "filter") {
		return // and asking the program would make one
	}
	needed := len(w.wanted(input)) > 0
	done.Mute = done.Mute || needed
	program, err := legacyProgram(ctx, family+"tables")
	if err != nil && !needed {
		return // nobody could make room there either
	}
	var said string
	if err == nil {
		said, err = run(ctx, "", program, "-w", "-S")
	}
	c := parse(said)
	var script strings.Builder
	var made []string
	w.changes(c, func(name string, e edit, wanted []pass) {
		for _, i := range slices.Backward(e.remove) {
			fmt.Fprintf(&script, "-D %s %d\n", name, i+1)
		}
		if e.insert {
			made = append(made, "chain "+name+" of "+family+"tables-legacy")
			for i, p := range wanted {
				fmt.Fprintf(&script, "-I %s %d %s-m comment --comment %s -j ACCEPT\n", name, e.at+i+1, p.args(), p.tag())
			}
		}
	})
	if err == nil && script.Len() > 0 && !w.look {
		_, err = run(ctx, "*filter\n"+script.String()+"COMMIT\n", program+"-restore", "-w", "--noflush")
	}
	if err != nil {
		done.Left = append(done.Left, netproxy.Barrier{
			Firewall: "table filter of " + family + "tables-legacy", Why: err.Error(),
			Remedy: "add rules to the FORWARD and INPUT chains that accept " + w.traffic(),
		})
		return
	}
	done.Made = append(done.Made, made...)
}

// legacyProgram is the iptables that keeps the kernel's older tables.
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

// parse reads what "iptables -S" prints.
func parse(said string) chains {
	hooks := map[string]hook{"INPUT": input, "FORWARD": forward, "OUTPUT": output}
	c := chains{}
	for line := range strings.Lines(said) {
		words := strings.Fields(line)
		if len(words) < 2 {
			continue
		}
		name := words[1]
		of := c[name]
		switch words[0] {
		case "-N":
			of.hook = none
		case "-P":
			of.hook, of.drops = hooks[name], slices.Contains(words, "DROP")
		case "-A":
			of.rules = append(of.rules, parseRule(words[2:]))
		}
		c[name] = of
	}
	return c
}

// parseRule reads a rule. Words within quotes are a comment's or a prefix for the log.
func parseRule(words []string) (r rule) {
	quoted := false
	for i := 0; i < len(words); i++ {
		word := words[i]
		if quoted || strings.HasPrefix(word, `"`) {
			quoted = !strings.HasSuffix(word, `"`) || !quoted && word == `"`
			continue
		}
		next := ""
		if i+1 < len(words) {
			next = words[i+1]
		}
		switch word {
		case "-j", "-g":
			r.does, r.to = target(word, next)
			r.logs = next == "LOG" || next == "NFLOG"
			i++
		case "--comment":
			r.tag = tagOf(next)
		case "-m":
			r.asks = r.asks || next != "comment"
			i++
		case "-s", "-d", "-i", "-o", "-p", "-f", "!":
			r.asks = true
		}
	}
	return r
}

func target(how, name string) (verdict, string) {
	switch name {
	case "ACCEPT":
		return accept, ""
	case "DROP", "REJECT":
		return refuse, ""
	case "RETURN":
		return back, ""
	case "NFQUEUE", "QUEUE":
		return choose, ""
	}
	if how == "-g" {
		return goTo, name
	}
	return jump, name // also to LOG and MARK, which are no chains: they decide nothing
}
