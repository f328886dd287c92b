package architecture

import (
	"fmt"
	"go/ast"
	"go/token"
	"path"
	"strings"
)

// checkPanics finds panics in ports and adapters, which must return errors and let the actor decide whether to
// panic. An unavoidable panic needs a comment on its line or the line before.
func checkPanics(s Source) (violations []string) {
	for _, p := range s.packages {
		if !p.under("runtime", "cluster", "netproxy", "dns") || p.forTests() {
			continue
		}
		for _, f := range p.code() {
			if f.generated {
				continue
			}
			commented := map[int]bool{} // lines that a comment ends on
			for _, group := range f.ast.Comments {
				commented[s.set.Position(group.End()).Line] = true
			}
			ast.Inspect(f.ast, func(n ast.Node) bool {
				call, ok := n.(*ast.CallExpr)
				if !ok {
					return true
				}
				line := s.set.Position(call.Pos()).Line
				explained := commented[line] || commented[line-1]
				if id, ok := call.Fun.(*ast.Ident); ok && id.Name == "panic" && !explained {
					violations = append(violations, s.at(n)+": panics: return an error, or say why there is no other way")
				}
				return true
			})
		}
	}
	return violations
}

// checkExits finds os.Exit and log.Fatal outside main packages.
func checkExits(s Source) (violations []string) {
	for _, p := range s.packages {
		for _, f := range p.files {
			if f.ast.Name.Name == "main" || f.generated {
				continue
			}
			ast.Inspect(f.ast, func(n ast.Node) bool {
				target, name := f.selected(n)
				// TestMain needs os.Exit.
				callsExit := target == "os" && name == "Exit" && !f.test
				callsFatal := target == "log" && strings.HasPrefix(name, "Fatal")
				if callsExit || callsFatal {
					violations = append(violations, fmt.Sprintf("%s: %s.%s outside a command: return an error", s.at(n), target, name))
				}
				return true
			})
		}
	}
	return violations
}

// checkPackageComments requires exactly one comment per package, starting with its name.
func checkPackageComments(s Source) (violations []string) {
	for _, p := range s.packages {
		files := p.code()
		if len(files) == 0 {
			files = p.files
		}
		var found []string
		for _, f := range files {
			if f.ast.Doc == nil {
				continue
			}
			found = append(found, f.path)
			text, want := f.ast.Doc.Text(), "Package "+f.ast.Name.Name+" "
			if f.ast.Name.Name == "main" {
				// Accept both Go conventions: "Command gofmt" and "Gofmt".
				want = "Command " + path.Base(p.dir) + " "
				text = strings.Replace(text, strings.ToUpper(want[8:9])+want[9:], want, 1)
			}
			if !strings.HasPrefix(text, want) {
				violations = append(violations, fmt.Sprintf("%s: the package comment does not begin with %q", s.at(f.ast.Doc), want))
			}
		}
		if len(found) != 1 {
			violations = append(violations, fmt.Sprintf("%s: has %d package comments %v, want one", p.dir, len(found), found))
		}
	}
	return violations
}

// checkExportedComments requires a comment on every exported name.
func checkExportedComments(s Source) (violations []string) {
	for _, p := range s.packages {
		for _, f := range p.code() {
			if f.generated || f.ast.Name.Name == "main" {
				continue
			}
			for _, d := range f.ast.Decls {
				violations = append(violations, s.undocumented(d)...)
			}
		}
	}
	return violations
}

func (s Source) undocumented(d ast.Decl) (violations []string) {
	complain := func(n ast.Node, name string) { violations = append(violations, s.at(n)+": "+name+" has no comment") }
	switch d := d.(type) {
	case *ast.FuncDecl:
		// Skip well-known methods and those of unexported types.
		wellKnown := d.Name.Name == "String" || d.Name.Name == "Error"
		if d.Recv != nil && (wellKnown || !ast.IsExported(receiver(d))) {
			return nil
		}
		if d.Name.IsExported() && d.Doc == nil {
			complain(d, d.Name.Name)
		}
	case *ast.GenDecl:
		if d.Tok == token.IMPORT {
			return nil
		}
		for _, spec := range d.Specs {
			switch spec := spec.(type) {
			case *ast.TypeSpec:
				if spec.Name.IsExported() && d.Doc == nil && spec.Doc == nil && spec.Comment == nil {
					complain(spec, spec.Name.Name)
				}
			case *ast.ValueSpec:
				for _, name := range spec.Names {
					if name.IsExported() && d.Doc == nil && spec.Doc == nil && spec.Comment == nil {
						complain(spec, name.Name)
					}
				}
			}
		}
	}
	return violations
}

func receiver(d *ast.FuncDecl) string {
	return strings.TrimPrefix(exprText(d.Recv.List[0].Type), "*")
}
