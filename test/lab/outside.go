package lab

import (
	"fmt"
	"io"
	"slices"
)

// Outside runs f with a [TB] outside "go test". Logs go to w, Fatalf aborts f, and the cleanups run afterwards. It
// reports whether there was no failure.
func Outside(w io.Writer, f func(TB)) bool {
	o := &outside{w: w}
	o.guarded(func() { f(o) })
	for _, f := range slices.Backward(o.cleanups) {
		o.guarded(f)
	}
	return !o.failed
}

// outside implements [TB].
type outside struct {
	w        io.Writer
	cleanups []func()
	failed   bool
}

// fatal is the panic value of Fatalf, which guarded recovers.
type fatal struct{}

func (o *outside) Helper()                           {}
func (o *outside) Logf(format string, args ...any)   { fmt.Fprintf(o.w, format+"\n", args...) }
func (o *outside) Failed() bool                      { return o.failed }
func (o *outside) Cleanup(f func())                  { o.cleanups = append(o.cleanups, f) }
func (o *outside) Errorf(format string, args ...any) { o.failed = true; o.Logf(format, args...) }
func (o *outside) Fatalf(format string, args ...any) {
	o.Errorf(format, args...)
	panic(fatal{})
}

func (o *outside) guarded(f func()) {
	defer func() {
		if p := recover(); p != nil && p != (fatal{}) {
			panic(p)
		}
	}()
	f()
}
