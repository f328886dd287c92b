package architecture

import "go/ast"

// checkDeadlines finds background calls that bypass package step, whose functions require a deadline.
func checkDeadlines(s Source) (violations []string) {
	for _, p := range s.packages {
		if p.under("test", kit+"/mailbox", kit+"/step") {
			continue
		}
		for _, f := range p.code() {
			for n := range ast.Preorder(f.ast) {
				if lacksDeadline(f, n) {
					violations = append(violations, s.at(n)+": a background call needs a deadline: use step.Call with one, or with step.Stream")
				}
			}
		}
	}
	return violations
}

func lacksDeadline(f *file, n ast.Node) bool {
	switch n := n.(type) {
	case *ast.CompositeLit:
		target, name := f.selected(n.Type)
		return target == Module+"/"+kit+"/step" && name == "Deadline"
	case *ast.CallExpr:
		if target, name := f.selected(n.Fun); target != "" {
			return target == Module+"/"+kit+"/mailbox" && name == "GoWith"
		}
		return lastIdentifier(n.Fun) == "Go" && len(n.Args) == 2 // the Go of a WaitGroup or an errgroup has one argument
	}
	return false
}
