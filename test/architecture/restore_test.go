package architecture

import (
	"go/ast"
	"os"
	"regexp"
	"slices"
	"strconv"
	"testing"

	"github.com/troupe-sh/troupe/api/annotations"
	"github.com/troupe-sh/troupe/api/troupev1"
	"github.com/troupe-sh/troupe/cluster/restore"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

// TestAllStateDeclaresItsSourceInARestore compares the declarations in package restore with Troupe's API kinds,
// the names of its Secrets, ConfigMaps, Leases and other objects, and the annotations and labels that it writes. When a
// cluster is restored from a snapshot, each of those either reverts or keeps its present value, so new state needs an
// explicit decision.
func TestAllStateDeclaresItsSourceInARestore(t *testing.T) {
	s, err := Load(os.DirFS(repo.Path(".")))
	if err != nil {
		t.Fatal(err)
	}
	const advice = "declare in cluster/restore/sources.go whether a restore takes it from the snapshot or from the present cluster"
	resources, names, metadata := restore.Declared()
	for _, k := range troupev1.Kinds {
		if !slices.Contains(resources, k.Resource+"."+troupev1.Group) {
			t.Errorf("kind %s: %s", k.Name, advice)
		}
	}
	compare := func(what string, used, declared []string) {
		for _, name := range slices.Concat(used, declared) {
			if !slices.Contains(declared, name) {
				t.Errorf("%s %q: %s", what, name, advice)
			} else if !slices.Contains(used, name) {
				t.Errorf("cluster/restore/sources.go declares the %s %q, which is not in the code", what, name)
			}
		}
	}
	compare("object", append(systemObjectNames(s), "kube-system"), names)
	compare("annotation or label", annotations.SetByTroupe(), metadata)
}

var (
	ownObjectName = regexp.MustCompile(`^(troupe|bootstrap)-[a-z0-9-]+$`)
	// notAnObject matches the constants for headers, label values, Consul metadata and TLS names, which look like object names.
	notAnObject = regexp.MustCompile(`Header$|Protocol$|^meta[A-Z]|(Server|Machine)Name$|^(ManagedBy|Manager)$`)
)

// systemObjectNames returns the constants that are named like Troupe's objects, and the literal names in keys and
// metadata of kube-system.
func systemObjectNames(s Source) (names []string) {
	for _, p := range s.packages {
		if !p.under("api", "cluster", "actors", "apiserver", "agent", "cmd/troupe") || p.forTests() {
			continue
		}
		for _, f := range p.code() {
			for n := range ast.Preorder(f.ast) {
				switch n := n.(type) {
				case *ast.ValueSpec:
					for i, value := range n.Values {
						if ownObjectName.MatchString(stringValue(value)) && !notAnObject.MatchString(n.Names[i].Name) {
							names = append(names, stringValue(value))
						}
					}
				case *ast.CompositeLit:
					if name := stringValue(fieldValue(n, "Name")); name != "" && isSystemNamespace(fieldValue(n, "Namespace")) {
						names = append(names, name)
					}
				}
			}
		}
	}
	return names
}

func isSystemNamespace(e ast.Expr) bool {
	selector, ok := e.(*ast.SelectorExpr)
	return ok && selector.Sel.Name == "NamespaceSystem" || stringValue(e) == "kube-system"
}

// fieldValue returns nil if the literal does not set the field.
func fieldValue(literal *ast.CompositeLit, field string) ast.Expr {
	for _, e := range literal.Elts {
		if pair, ok := e.(*ast.KeyValueExpr); ok {
			if key, ok := pair.Key.(*ast.Ident); ok && key.Name == field {
				return pair.Value
			}
		}
	}
	return nil
}

// stringValue returns "" unless e is a string literal.
func stringValue(e ast.Expr) (text string) {
	if literal, ok := e.(*ast.BasicLit); ok {
		text, _ = strconv.Unquote(literal.Value)
	}
	return text
}
