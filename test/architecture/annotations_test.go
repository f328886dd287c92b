package architecture

import (
	"go/ast"
	"go/token"
	"os"
	"regexp"
	"testing"

	"github.com/troupe-sh/troupe/test/lab/repo"
)

// troupeName matches a name with Troupe's prefix, such as an annotation, label or finalizer.
var troupeName = regexp.MustCompile(`troupe\.sh/[\w-]+(?:\.[\w-]+)*`)

// TestEveryAnnotationIsDocumented checks that docs/reference/annotations.md lists exactly the
// troupe.sh/ names that occur in the string literals of the product's code.
func TestEveryAnnotationIsDocumented(t *testing.T) {
	page, err := os.ReadFile(repo.Path("docs/reference/annotations.md"))
	if err != nil {
		t.Fatal(err)
	}
	s, err := Load(os.DirFS(repo.Path(".")))
	if err != nil {
		t.Fatal(err)
	}
	used := troupeNamesIn(s)
	documented := map[string]bool{}
	for _, name := range troupeName.FindAllString(string(page), -1) {
		documented[name] = true
		if used[name] == "" {
			t.Errorf("docs/reference/annotations.md lists %s, which is not in the code", name)
		}
	}
	for name, position := range used {
		if !documented[name] {
			t.Errorf("%s: %s is missing from docs/reference/annotations.md", position, name)
		}
	}
}

// troupeNamesIn maps each troupe.sh/ name in the product's string literals to one of its positions.
func troupeNamesIn(s Source) map[string]string {
	names := map[string]string{}
	for _, p := range s.packages {
		if p.under("test", "examples") || p.forTests() {
			continue
		}
		for _, f := range p.code() {
			ast.Inspect(f.ast, func(n ast.Node) bool {
				if literal, ok := n.(*ast.BasicLit); ok && literal.Kind == token.STRING {
					for _, name := range troupeName.FindAllString(literal.Value, -1) {
						names[name] = s.at(literal)
					}
				}
				return true
			})
		}
	}
	return names
}
