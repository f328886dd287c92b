package generics

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/troupe-sh/troupe/test/architecture/typecheck"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

const module = "github.com/troupe-sh/troupe/"

// maxMethods is how many generic methods of one library a package can pass on. It admits two sets, but neither
// a tree nor a weak pointer to an API object.
const maxMethods = 35

const everywhere = "*"

// accepted lists, by library, the directories whose leaks are too small to hide or are part of a stable API.
var accepted = map[string][]string{
	"sync/atomic":            {everywhere}, // one-line methods, reached through the standard library
	"google.golang.org/grpc": {everywhere}, // the streams of generated clients
	"api/troupev1":           {everywhere}, // the kinds of troupe.sh/v1
	"internal/usage":         {"agent"},    // the sum of several small ledgers
	"sdk":                    {"sdk"},      // its generic API

	// agent.Config leads to guests.Host.Informers through exported fields.
	"k8s.io/client-go/tools/cache": {"cluster/informers", "actors/control/guests", "actors", "agent"},
}

func isAccepted(library, dir string) bool {
	if strings.HasPrefix(dir, "agent/") { // these take an agent.Agent
		dir = "agent"
	}
	dirs := accepted[strings.TrimPrefix(library, module)]
	return slices.Contains(dirs, everywhere) || slices.Contains(dirs, dir)
}

// programPackages loads once, so that repeated runs are quick.
var programPackages = sync.OnceValues(func() ([]*types.Package, error) { return typecheck.Load(repo.Path("."), "./cmd/...") })

func TestImportersCompileNoLargeGenerics(t *testing.T) {
	packages, err := programPackages()
	if err != nil {
		t.Fatal(err)
	}
	reported := map[string]bool{} // by library; dependencies come first, so the first report names the source
	for _, p := range packages {
		dir := strings.TrimPrefix(p.Path(), module)
		for _, leak := range Leaks(p) {
			if leak.Methods <= maxMethods || isAccepted(leak.Library, dir) || reported[leak.Library] {
				continue
			}
			reported[leak.Library] = true
			t.Errorf("%s makes its importers compile %d generic methods of %s (%s): turn the method into a function, or hide the field's type as cluster/journal/tree.go does",
				dir, leak.Methods, leak.Library, strings.Join(leak.Path, " -> "))
		}
	}
}

func TestLeaksFollowFieldsAndMethodsButNotBodies(t *testing.T) {
	const tree = "package p; type tree[V any] struct{}; func (tree[V]) get() {}; "
	for source, want := range map[string][]*Leak{
		"type T struct{ a map[int]*tree[int]; b []tree[bool] }":            {{"p", 2, []string{"T", "a", "p.tree[int]"}}},
		"type T struct{}; func (T) m(tree[int]) {}":                        {{"p", 1, []string{"T", "m", "p.tree[int]"}}},
		"type e struct{ error }; var V tree[e]":                            {{"p", 2, []string{"V", "p.tree[p.e]"}}},
		"type T struct{ a any }; func (t T) M() { t.a.(tree[int]).get() }": nil,
	} {
		files := token.NewFileSet()
		f, err := parser.ParseFile(files, "p.go", tree+source, 0)
		if err != nil {
			t.Fatal(err)
		}
		p, err := new(types.Config).Check("p", files, []*ast.File{f}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, Leaks(p)); diff != "" {
			t.Errorf("leaks of %q (-want +got):\n%s", source, diff)
		}
	}
}
