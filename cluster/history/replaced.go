package history

import (
	"os"
	"slices"
	"sync"
)

// replacedFiles holds the files of a view that were rewritten or merged after the view was taken. Without them, a
// running query would silently miss changes, or see them twice.
type replacedFiles struct {
	mu     sync.Mutex
	byPath map[string]*os.File
}

// keepForReaders opens f for each running query that lists it, before f is replaced. The caller holds mu.
func (s *Store) keepForReaders(f *file) error {
	for v := range s.views {
		if slices.ContainsFunc(v.files, func(listed file) bool { return listed.path == f.path }) {
			if err := v.replaced.keep(f.path); err != nil {
				return err
			}
		}
	}
	return nil
}

// keep opens path, unless an earlier version of it is open.
func (r *replacedFiles) keep(path string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byPath[path] != nil {
		return nil
	}
	kept, err := os.Open(path)
	if err == nil {
		r.byPath[path] = kept
	}
	return err
}

// open opens path as it was when the view was taken. r is nil outside a view.
func (r *replacedFiles) open(path string) (openFile, error) {
	if r != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		if kept := r.byPath[path]; kept != nil {
			return openFile{kept, true}, nil
		}
	}
	f, err := os.Open(path)
	return openFile{f, false}, err
}

// openFile is read with ReadAt only, because it can be shared.
type openFile struct {
	*os.File
	shared bool // the view closes it
}

// Close implements [io.Closer].
func (f openFile) Close() error {
	if f.shared {
		return nil
	}
	return f.File.Close()
}

// closeView ends a query.
func (s *Store) closeView(v *view) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.views, v)
	for _, kept := range v.replaced.byPath {
		kept.Close()
	}
}
