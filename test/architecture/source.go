// Package architecture enforces the rules of docs/internals/code.md and docs/internals/decisions.md by static analysis.
// Its tests run every rule on the module, and on small examples that violate it.
package architecture

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Module is the module's import path.
const Module = "github.com/troupe-sh/troupe"

// Law is one rule.
type Law struct {
	Name  string
	Check func(Source) []string // returns the violations, each with its position
}

// Laws lists all rules.
var Laws = []Law{
	{"an actor's contract is that of its Receive", checkContracts},
	{"an actor handles or logs every message", checkDefaultCases},
	{"work ends with its actor", checkWorkCancelled},
	{"actors use no clock, goroutine, dice or future", checkDeterminism},
	{"imports point down", checkLayers},
	{"foreign libraries stay behind our own packages", checkLibraries},
	{"pure packages do no I/O", checkNoIO},
	{"ports and adapters return errors", checkPanics},
	{"only commands end the process", checkExits},
	{"each package has one comment", checkPackageComments},
	{"what is exported is documented", checkExportedComments},
	{"few test binaries link every actor", wholeAgent},
	{"widely used packages avoid large libraries", heavyLibraries},
	{"few packages link the dashboard", dashboardImports},
	{"the agent's goroutines are supervised", unsupervised},
	{"every reason has a code", reasonCodes},
	{"tests of public packages import no server code", publicTests},
	{"every background call has a deadline or is a stream", checkDeadlines},
}

// Source is the module's parsed source code.
type Source struct {
	set      *token.FileSet
	packages []*pkg // by directory
}

type pkg struct {
	dir   string // "actors/control/pods"; "." is the module's root
	files []*file
}

type file struct {
	path      string
	test      bool // _test.go
	generated bool
	ast       *ast.File
	imports   map[string]string // import path by local name
}

// Load parses all Go files in fsys. It skips nested modules and the directories that the go command ignores.
func Load(fsys fs.FS) (Source, error) {
	s := Source{set: token.NewFileSet()}
	byDir := map[string]*pkg{}
	err := fs.WalkDir(fsys, ".", func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if p == "." {
				return nil
			}
			base := path.Base(p)
			_, err := fs.Stat(fsys, path.Join(p, "go.mod"))
			isModule := err == nil
			ignoredByGo := base == "testdata" || base == "vendor" || base[0] == '.' || base[0] == '_'
			if isModule || ignoredByGo {
				return fs.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(p, ".go") {
			return nil
		}
		f, err := s.parse(fsys, p)
		if err != nil {
			return err
		}
		dir := path.Dir(p)
		if byDir[dir] == nil {
			byDir[dir] = &pkg{dir: dir}
			s.packages = append(s.packages, byDir[dir])
		}
		byDir[dir].files = append(byDir[dir].files, f)
		return nil
	})
	return s, err
}

func (s Source) parse(fsys fs.FS, p string) (*file, error) {
	data, err := fs.ReadFile(fsys, p)
	if err != nil {
		return nil, err
	}
	parsed, err := parser.ParseFile(s.set, p, data, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	f := &file{
		path: p, test: strings.HasSuffix(p, "_test.go"), generated: ast.IsGenerated(parsed),
		ast: parsed, imports: map[string]string{},
	}
	for _, i := range parsed.Imports {
		target, err := strconv.Unquote(i.Path.Value)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", p, err)
		}
		name := localName(target)
		if i.Name != nil {
			name = i.Name.Name
		}
		f.imports[name] = target
	}
	return f, nil
}

// localName guesses a package's name from its import path.
func localName(target string) string {
	name := path.Base(target)
	if len(name) > 1 && name[0] == 'v' && strings.Trim(name[1:], "0123456789") == "" {
		name = path.Base(path.Dir(target))
	}
	return name
}

// at returns the position of n as file:line.
func (s Source) at(n ast.Node) string {
	p := s.set.Position(n.Pos())
	return fmt.Sprintf("%s:%d", p.Filename, p.Line)
}

// code returns the package's non-test files.
func (p *pkg) code() []*file {
	return slices.DeleteFunc(slices.Clone(p.files), func(f *file) bool { return f.test })
}

// under reports whether the package is in or below one of dirs.
func (p *pkg) under(dirs ...string) bool { return within(p.dir, dirs...) }

func within(dir string, dirs ...string) bool {
	return slices.ContainsFunc(dirs, func(d string) bool { return dir == d || strings.HasPrefix(dir, d+"/") })
}

// forTests reports whether the package exists only for tests.
func (p *pkg) forTests() bool {
	base := path.Base(p.dir)
	isHarness := strings.HasSuffix(base, "test") || base == "suite"
	isTestDouble := base == "fake" || base == "model"
	return p.under("test", "internal/must") || isHarness || isTestDouble
}

// moduleDir converts an import path to a directory, if it belongs to this module.
func moduleDir(target string) (dir string, ok bool) {
	if target == Module {
		return ".", true
	}
	return strings.CutPrefix(target, Module+"/")
}

// selected returns the import path and name of an expression such as time.Now.
func (f *file) selected(n ast.Node) (target, name string) {
	s, ok := n.(*ast.SelectorExpr)
	if !ok {
		return "", ""
	}
	x, ok := s.X.(*ast.Ident)
	if !ok {
		return "", ""
	}
	return f.imports[x.Name], s.Sel.Name
}
