package architecture

import (
	"go/ast"
	"slices"
)

// unsupervised finds goroutines of the agent that no supervisor knows, and agent code below cmd.
// Concurrency within one call uses a WaitGroup or an errgroup, and waits for it.
func unsupervised(s Source) (violations []string) {
	exempt := []string{"agent/inprocess.go"} // one goroutine per connection, as in an HTTP server
	for _, p := range s.packages {
		if p.under("cmd/trouped") && p.dir != "cmd/trouped" {
			violations = append(violations, p.dir+": cmd/trouped has only flags, signals and exit codes: move the package below agent")
		}
		for _, f := range p.code() {
			if !p.under("agent", "cmd/trouped") || slices.Contains(exempt, f.path) {
				continue
			}
			ast.Inspect(f.ast, func(n ast.Node) bool {
				if _, ok := n.(*ast.GoStmt); ok {
					violations = append(violations, s.at(n)+": starts an unsupervised goroutine: return a lifecycle.Service instead")
				}
				return true
			})
		}
	}
	return violations
}
