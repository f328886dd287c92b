package architecture

import (
	"go/ast"
	"regexp"
	"slices"
)

var quotedCode = regexp.MustCompile(`^"[A-Z][A-Za-z0-9]+"$`)

// reasonCodes finds a reason whose first argument is a format, which compiles if the next is a string.
func reasonCodes(s Source) (violations []string) {
	for _, p := range s.packages {
		for _, f := range p.files {
			for n := range ast.Preorder(f.ast) {
				call, ok := n.(*ast.CallExpr)
				if !ok || len(call.Args) == 0 {
					continue
				}
				target, name := f.selected(call.Fun)
				code, ok := call.Args[0].(*ast.BasicLit)
				createsReason := target == Module+"/actors/kit/why" && slices.Contains([]string{"Waiting", "Stuck", "Silent"}, name)
				if ok && createsReason && !quotedCode.MatchString(code.Value) {
					violations = append(violations, s.at(call)+": the first argument must be a code in UpperCamelCase")
				}
			}
		}
	}
	return violations
}
