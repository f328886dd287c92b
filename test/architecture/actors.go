package architecture

import (
	"fmt"
	"go/ast"
	"slices"
	"strings"
)

// kit is the directory of the actors' building blocks.
const kit = "actors/kit"

// shared lists the packages below actors that hold common code rather than an actor kind.
var shared = []string{kit, "actors/control/internal", "actors/control/replicas", "actors/control/controltest", "actors/node/nodetest"}

// actorInfrastructure lists the packages that run actors, and are exempt from the rules for actors.
var actorInfrastructure = []string{
	"actors/kit/supervise", "actors/kit/mailbox", "actors/kit/actortest", "actors/control/controltest", "actors/node/nodetest",
}

// actorPackages returns the packages that the rules for actors apply to.
func (s Source) actorPackages() (out []*pkg) {
	for _, p := range s.packages {
		if p.under("actors") && !p.under(actorInfrastructure...) {
			out = append(out, p)
		}
	}
	return out
}

// hasActor reports whether the package declares a Receive method.
func (p *pkg) hasActor() bool {
	for _, f := range p.code() {
		for _, d := range f.ast.Decls {
			if fn, ok := d.(*ast.FuncDecl); ok && fn.Recv != nil && fn.Name.Name == "Receive" {
				return true
			}
		}
	}
	return false
}

// switches calls visit for every switch on the type of an actor's message.
func (p *pkg) switches(visit func(f *file, fn *ast.FuncDecl, s *ast.TypeSwitchStmt)) {
	for _, f := range p.code() {
		for _, d := range f.ast.Decls {
			fn, ok := d.(*ast.FuncDecl)
			if !ok {
				continue
			}
			ast.Inspect(fn, func(n ast.Node) bool {
				if s, ok := n.(*ast.TypeSwitchStmt); ok && onMessage(s) {
					visit(f, fn, s)
				}
				return true
			})
		}
	}
}

// onMessage recognises switch m := ctx.Message().(type).
func onMessage(s *ast.TypeSwitchStmt) bool {
	found := false
	ast.Inspect(s.Assign, func(n ast.Node) bool {
		if call, ok := n.(*ast.CallExpr); ok && len(call.Args) == 0 {
			if sel, ok := call.Fun.(*ast.SelectorExpr); ok && sel.Sel.Name == "Message" {
				found = true
			}
		}
		return !found
	})
	return found
}

// cases returns the types in a switch's cases as source text, and whether it has a default.
func cases(s *ast.TypeSwitchStmt) (names []string, hasDefault bool) {
	for _, stmt := range s.Body.List {
		clause := stmt.(*ast.CaseClause)
		hasDefault = hasDefault || clause.List == nil
		for _, e := range clause.List {
			names = append(names, exprText(e))
		}
	}
	return names, hasDefault
}

func exprText(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.StarExpr:
		return "*" + exprText(e.X)
	case *ast.SelectorExpr:
		return exprText(e.X) + "." + e.Sel.Name
	case *ast.Ident:
		return e.Name
	case *ast.IndexExpr:
		return exprText(e.X)
	}
	return "?"
}

// contractKeys are the required headings in an actor's package comment.
var contractKeys = []string{"Supervisor", "Accepts", "Emits", "On restart"}

// checkContracts checks that each actor's package comment has all contractKeys, and that Accepts matches the types
// in its message switches.
func checkContracts(s Source) (violations []string) {
	for _, p := range s.actorPackages() {
		if !p.hasActor() {
			continue
		}
		doc, where := "", p.dir
		for _, f := range p.code() {
			if f.ast.Doc != nil {
				doc, where = f.ast.Doc.Text(), s.at(f.ast.Doc)
			}
		}
		lines := parseContract(doc)
		for _, key := range contractKeys {
			if lines[key] == "" {
				violations = append(violations, fmt.Sprintf("%s: the package comment has no line %q", where, key))
			}
		}
		if lines["Accepts"] == "" {
			continue
		}
		documented := strings.Fields(lines["Accepts"])
		if documented[0] == "nothing" {
			documented = nil
		}
		var handled []string
		p.switches(func(_ *file, _ *ast.FuncDecl, sw *ast.TypeSwitchStmt) {
			names, _ := cases(sw)
			for _, name := range names {
				if belongsInAccepts(name) {
					handled = append(handled, name)
				}
			}
		})
		for _, list := range []*[]string{&documented, &handled} {
			slices.Sort(*list)
			*list = slices.Compact(*list)
		}
		if !slices.Equal(documented, handled) {
			violations = append(violations, fmt.Sprintf("%s: accepts %v by its comment, %v by its code", where, documented, handled))
		}
	}
	return violations
}

// belongsInAccepts reports whether Accepts must list a message type.
func belongsInAccepts(name string) bool {
	bare := strings.TrimPrefix(name, "*")
	qualifier, base, qualified := strings.Cut(bare, ".")
	if !qualified {
		base = qualifier
	} else if qualifier == "actor" || qualifier == "follow" || qualifier == "step" { // messages from protoactor and the kit
		return false
	}
	return ast.IsExported(base)
}

// parseContract returns the text under each of contractKeys, including continuation lines.
func parseContract(doc string) map[string]string {
	lines := map[string]string{}
	last := ""
	for line := range strings.Lines(doc) {
		line = strings.TrimSpace(line)
		if line == "" {
			last = ""
			continue
		}
		for _, key := range contractKeys {
			if rest, ok := strings.CutPrefix(line, key+" "); ok {
				last, line = key, rest
			}
		}
		if last != "" {
			lines[last] = strings.TrimSpace(lines[last] + " " + strings.TrimSpace(line))
		}
	}
	return lines
}

// checkDefaultCases finds Receive methods that silently drop unknown messages.
func checkDefaultCases(s Source) (violations []string) {
	for _, p := range s.actorPackages() {
		p.switches(func(_ *file, fn *ast.FuncDecl, sw *ast.TypeSwitchStmt) {
			if _, hasDefault := cases(sw); fn.Name.Name == "Receive" && !hasDefault {
				violations = append(violations, s.at(sw)+": has no default, so it drops unknown messages in silence")
			}
		})
	}
	return violations
}

// checkWorkCancelled finds actors whose background work outlives them.
func checkWorkCancelled(s Source) (violations []string) {
	for _, p := range s.actorPackages() {
		if !p.hasActor() {
			continue
		}
		var makes ast.Node
		for _, f := range p.code() {
			ast.Inspect(f.ast, func(n ast.Node) bool {
				// Match New() on any name that ends in "kernel".
				if call, ok := n.(*ast.CallExpr); ok && len(call.Args) == 0 {
					if sel, ok := call.Fun.(*ast.SelectorExpr); ok && sel.Sel.Name == "New" && strings.HasSuffix(strings.ToLower(exprText(sel.X)), "kernel") {
						makes = n
					}
				}
				return true
			})
		}
		if makes == nil {
			continue
		}
		for _, message := range []string{"*actor.Stopping", "*actor.Restarting"} {
			found := false
			p.switches(func(_ *file, _ *ast.FuncDecl, sw *ast.TypeSwitchStmt) {
				for _, stmt := range sw.Body.List {
					clause := stmt.(*ast.CaseClause)
					for _, e := range clause.List {
						found = found || exprText(e) == message && len(clause.Body) > 0
					}
				}
			})
			if !found {
				violations = append(violations, fmt.Sprintf("%s: makes Work, but does nothing (Cancel) at %s", s.at(makes), message))
			}
		}
	}
	return violations
}

// impure lists, by import path, the functions that actors must replace with mailbox.Work.
var impure = map[string][]string{
	"time":    {"Now", "Sleep", "After", "AfterFunc", "NewTimer", "NewTicker", "Tick", "Since", "Until"},
	"runtime": {"Gosched"},
	"github.com/asynkron/protoactor-go/actor": {"NewFuture"},
}

// portOnlyPackages may be used by an actor's ports, but not by the actor.
var portOnlyPackages = []string{"math/rand", "math/rand/v2", "crypto/rand", "os", "os/exec", "net", "net/http", "syscall"}

// forbiddenMethods maps the protoactor methods that actors must not call to the reason.
var forbiddenMethods = map[string]string{
	"RequestFuture": "an actor waits for nobody: Request, and handle the answer as a message",
	"StopFuture":    "an actor waits for nobody: Stop, and handle *actor.Terminated",
	"PoisonFuture":  "an actor waits for nobody: Poison, and handle *actor.Terminated",
	"ReenterAfter":  "it runs closures of a dead instance on the new one: use mailbox.Work",
	"Stash":         "it turns the order round and loses senders: keep a list of your own",

	"SetReceiveTimeout": "it looks at the clock: use step.After",
	"SpawnNamed":        "nobody supervises it: use supervise.Spawn",
	"SpawnPrefix":       "nobody supervises it: use supervise.Spawn",
}

// checkDeterminism finds actors that use I/O, clocks, randomness, goroutines or forbiddenMethods.
func checkDeterminism(s Source) (violations []string) {
	for _, p := range s.actorPackages() {
		for _, f := range p.code() {
			for _, use := range s.uses(f, portOnlyPackages) {
				violations = append(violations, use+" is not for actors: a port does that")
			}
			ast.Inspect(f.ast, func(n ast.Node) bool {
				if target, name := f.selected(n); slices.Contains(impure[target], name) {
					violations = append(violations, fmt.Sprintf("%s: %s is not for actors: use mailbox.Work", s.at(n), exprText(n.(ast.Expr))))
				}
				switch n := n.(type) {
				case *ast.GoStmt:
					violations = append(violations, s.at(n)+": an actor starts no goroutine: use step.Call")
				case *ast.CallExpr:
					sel, ok := n.Fun.(*ast.SelectorExpr)
					if !ok {
						break
					}
					why, bad := forbiddenMethods[sel.Sel.Name]
					if target, _ := f.selected(sel); sel.Sel.Name == "Spawn" && target != Module+"/actors/kit/supervise" {
						why, bad = forbiddenMethods["SpawnNamed"], true
					}
					if bad {
						violations = append(violations, fmt.Sprintf("%s: %s: %s", s.at(n), sel.Sel.Name, why))
					}
				}
				return true
			})
		}
	}
	return violations
}
