// Package querygroup runs the concurrent queries of one request. In a plain goroutine, a query's panic would stop
// the agent, because a server recovers only in the request's goroutine.
package querygroup

import (
	"fmt"
	"runtime/debug"

	"golang.org/x/sync/errgroup"
)

// Group passes a query's panic to the goroutine that waits. The zero value has no limit.
type Group struct{ running errgroup.Group }

// SetLimit makes [Group.Go] block while n queries run. Call it before the first query.
func (g *Group) SetLimit(n int) { g.running.SetLimit(n) }

// Go runs query in a new goroutine.
func (g *Group) Go(query func()) {
	g.running.Go(func() (err error) {
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("%v\n%s", p, debug.Stack())
			}
		}()
		query()
		return nil
	})
}

// Wait waits for all queries. If one has panicked, Wait panics with that query's value and stack.
func (g *Group) Wait() {
	if err := g.running.Wait(); err != nil {
		panic(err)
	}
}
