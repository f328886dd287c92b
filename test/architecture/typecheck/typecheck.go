// Package typecheck loads the declarations of a module's packages without compiling them. It reads other
// modules from the build cache, so it takes seconds after a build with the same flags.
package typecheck

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// listed is a package as "go list" describes it.
type listed struct {
	ImportPath string
	Dir        string
	GoFiles    []string
	Export     string // the compiled package
	Module     struct{ Main bool }
}

// Load returns the packages of the module in dir that the patterns match or depend on, dependencies first.
func Load(dir string, patterns ...string) ([]*types.Package, error) {
	all, err := list(dir, []string{"-deps", "-json=ImportPath,Dir,GoFiles,Module"}, patterns)
	if err != nil {
		return nil, err
	}
	var own []listed
	external := []string{"unsafe"} // an empty list would mean the package in dir
	for _, p := range all {
		if p.Module.Main {
			own = append(own, p)
		} else {
			external = append(external, p.ImportPath)
		}
	}
	l, err := newLoader(dir, external)
	if err != nil {
		return nil, err
	}
	packages := make([]*types.Package, len(own))
	for i, p := range own {
		if packages[i], err = l.check(p); err != nil {
			return nil, err
		}
	}
	return packages, nil
}

func list(dir string, flags, patterns []string) ([]listed, error) {
	var stderr bytes.Buffer
	cmd := exec.Command("go", slices.Concat([]string{"list", "-buildvcs=false"}, flags, patterns)...)
	cmd.Dir = dir
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list in %s: %w: %s", dir, err, &stderr)
	}
	var packages []listed
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var p listed
		if err := decoder.Decode(&p); err != nil {
			return nil, fmt.Errorf("go list in %s: %w", dir, err)
		}
		packages = append(packages, p)
	}
	return packages, nil
}

// loader type-checks packages, each after its imports.
type loader struct {
	files    *token.FileSet
	external types.Importer
	checked  map[string]*types.Package
}

func newLoader(dir string, external []string) (*loader, error) {
	compiled, err := list(dir, []string{"-export", "-json=ImportPath,Export"}, external)
	if err != nil {
		return nil, err
	}
	exports := map[string]string{}
	for _, p := range compiled {
		exports[p.ImportPath] = p.Export
	}
	open := func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) }
	files := token.NewFileSet()
	return &loader{files, importer.ForCompiler(files, "gc", open), map[string]*types.Package{}}, nil
}

// Import implements [types.Importer].
func (l *loader) Import(path string) (*types.Package, error) {
	if p, ok := l.checked[path]; ok {
		return p, nil
	}
	return l.external.Import(path)
}

func (l *loader) check(p listed) (*types.Package, error) {
	var files []*ast.File
	for _, name := range p.GoFiles {
		f, err := parser.ParseFile(l.files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, f)
	}
	config := types.Config{Importer: l, IgnoreFuncBodies: true}
	checked, err := config.Check(p.ImportPath, l.files, files, nil)
	l.checked[p.ImportPath] = checked
	return checked, err
}
