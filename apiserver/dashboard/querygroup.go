package dashboard

import (
	"fmt"
	"runtime/debug"
	"sync"
)

// queryGroup runs the concurrent queries of one request. With a plain [sync.WaitGroup], a query's panic would stop
// the agent, because the API server recovers only in the request's goroutine.
type queryGroup struct {
	running    sync.WaitGroup
	recordOnce sync.Once
	firstPanic error
}

// Go runs query in a new goroutine.
func (g *queryGroup) Go(query func()) {
	g.running.Go(func() {
		defer func() {
			if p := recover(); p != nil {
				g.recordOnce.Do(func() { g.firstPanic = fmt.Errorf("%v\n%s", p, debug.Stack()) })
			}
		}()
		query()
	})
}

// Wait waits for all queries. If one has panicked, Wait panics with that query's value and stack.
func (g *queryGroup) Wait() {
	g.running.Wait()
	if g.firstPanic != nil {
		panic(g.firstPanic)
	}
}
