package main

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strconv"

	"github.com/troupe-sh/troupe/test/lab"
)

func debugged(h *lab.Host, query string) ([]byte, error) {
	return h.Client().RESTClient().Get().RequestURI("/debug/pprof/" + query).DoRaw(context.Background())
}

// profile keeps one of the agent from now on, if that is wanted.
func (b *bench) profile(h *lab.Host, name, query string) (wait func()) {
	if b.profiles == "" {
		return func() {}
	}
	done := make(chan error, 1)
	go func() {
		raw, err := debugged(h, query)
		if err == nil {
			err = os.WriteFile(filepath.Join(b.profiles, name+".pprof"), raw, 0o644)
		}
		done <- err
	}()
	return func() { b.must(<-done) }
}

// heap is what the agent holds after a collection, in bytes.
func (b *bench) heap(h *lab.Host) int64 {
	_, err := debugged(h, "heap?gc=1") // pools are empty after the second
	b.must(err)
	raw, err := debugged(h, "heap?gc=1&debug=1")
	b.must(err)
	n, err := strconv.ParseInt(string(regexp.MustCompile(`HeapAlloc = (\d+)`).FindSubmatch(raw)[1]), 10, 64)
	b.must(err)
	return n
}
