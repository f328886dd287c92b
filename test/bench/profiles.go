package main

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strconv"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

func fetchProfile(h *lab.Host, query string) ([]byte, error) {
	return h.Client().RESTClient().Get().RequestURI("/debug/pprof/" + query).DoRaw(context.Background())
}

// profile starts to save a pprof profile of the agent, if -profiles is set.
func (b *bench) profile(h *lab.Host, name, query string) (wait func()) {
	if b.profiles == "" {
		return func() {}
	}
	done := make(chan error, 1)
	go func() {
		raw, err := fetchProfile(h, query)
		if err == nil {
			err = os.WriteFile(filepath.Join(b.profiles, name+".pprof"), raw, 0o644)
		}
		done <- err
	}()
	return func() { must.Succeed(b, <-done) }
}

// heap returns the agent's live heap in bytes.
func (b *bench) heap(h *lab.Host) int64 {
	_, err := fetchProfile(h, "heap?gc=1") // it takes two collections to empty a sync.Pool
	must.Succeed(b, err)
	raw, err := fetchProfile(h, "heap?gc=1&debug=1")
	must.Succeed(b, err)
	n, err := strconv.ParseInt(string(regexp.MustCompile(`HeapAlloc = (\d+)`).FindSubmatch(raw)[1]), 10, 64)
	must.Succeed(b, err)
	return n
}
