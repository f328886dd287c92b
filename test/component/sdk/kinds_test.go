// Package sdk_test tests the SDK against the API server. These tests are not in the SDK's own
// directory, because a user's "go mod tidy" downloads everything that the tests there import.
package sdk_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"reflect"
	"slices"
	"strconv"
	"testing"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

// The scheme is private, and sdk.For cannot be instantiated at run time, so this reads the source.
func TestEveryKindHasItsTypeInTheSDK(t *testing.T) {
	t.Parallel()
	file := must.Get(parser.ParseFile(token.NewFileSet(), repo.Path("sdk/call.go"), nil, parser.ImportsOnly))(t)
	for _, k := range api.Kinds() {
		if k.JSON { // the SDK uses only protobuf
			continue
		}
		path := strconv.Quote(reflect.TypeOf(k.New()).Elem().PkgPath())
		if !slices.ContainsFunc(file.Imports, func(i *ast.ImportSpec) bool { return i.Path.Value == path }) {
			t.Errorf("the SDK does not know %s: add %s to scheme in sdk/call.go", k.GroupVersionKind, path)
		}
	}
}
