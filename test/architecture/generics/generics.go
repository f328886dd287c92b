// Package generics finds the generic types that a package makes its importers compile.
//
// Go compiles all methods of an instantiated type in every package that can reach the type. It follows
// fields and method signatures, even unexported ones, but not the bodies of ordinary functions.
package generics

import (
	"go/types"
	"slices"
)

// Leak describes the generic types of one library that a package's exported names lead to.
type Leak struct {
	Library string   // the package that declares the types
	Methods int      // of all instantiations
	Path    []string // the names that lead to the nearest type, ending with that type
}

// Leaks returns the leaks of p, nearest first.
func Leaks(p *types.Package) []*Leak {
	s := search{seen: map[string]bool{}}
	for _, name := range p.Scope().Names() {
		if o := p.Scope().Lookup(name); o.Exported() {
			s.follow(o.Type(), []string{name})
		}
	}
	for ; len(s.queue) > 0; s.queue = s.queue[1:] {
		s.visit(s.queue[0].named, s.queue[0].path)
	}
	return s.leaks
}

// search is a breadth-first search of named types.
type search struct {
	seen  map[string]bool
	queue []reached
	leaks []*Leak
}

type reached struct {
	named *types.Named
	path  []string
}

// follow queues the named types that t consists of.
func (s *search) follow(t types.Type, path []string) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		if name := t.String(); !s.seen[name] {
			s.seen[name] = true
			s.queue = append(s.queue, reached{t, path})
		}
	case *types.Struct:
		for field := range t.Fields() {
			s.followMember(field, path)
		}
	case *types.Interface:
		for method := range t.Methods() {
			s.followMember(method, path)
		}
	case *types.Signature:
		s.follow(t.Params(), path)
		s.follow(t.Results(), path)
	case *types.Tuple:
		for v := range t.Variables() {
			s.follow(v.Type(), path)
		}
	case *types.Map:
		s.follow(t.Key(), path)
		s.follow(t.Elem(), path)
	case interface{ Elem() types.Type }: // a pointer, slice, array or channel
		s.follow(t.Elem(), path)
	}
}

func (s *search) followMember(member types.Object, path []string) {
	s.follow(member.Type(), append(slices.Clip(path), member.Name()))
}

func (s *search) visit(t *types.Named, path []string) {
	if t.TypeArgs().Len() > 0 {
		s.record(t, path)
	}
	for argument := range t.TypeArgs().Types() {
		s.follow(argument, path)
	}
	s.follow(t.Underlying(), path)
	for method := range t.Methods() {
		s.followMember(method, path)
	}
}

// record adds an instantiated type to the leak of its library.
func (s *search) record(t *types.Named, path []string) {
	methods := t.NumMethods()
	if i, ok := t.Underlying().(*types.Interface); ok {
		methods = i.NumMethods() // each gets a wrapper
	}
	if methods == 0 {
		return
	}
	for argument := range t.TypeArgs().Types() {
		if fields, ok := argument.Underlying().(*types.Struct); ok {
			methods += types.NewMethodSet(types.NewPointer(fields)).Len() // wrappers for embedded types' methods
		}
	}
	library := t.Obj().Pkg().Path()
	for _, leak := range s.leaks {
		if leak.Library == library {
			leak.Methods += methods
			return
		}
	}
	name := types.TypeString(t, (*types.Package).Name)
	s.leaks = append(s.leaks, &Leak{library, methods, append(slices.Clip(path), name)})
}
