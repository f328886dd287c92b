// Package progress lets a long transfer tell its caller, through the context, that it is still advancing.
package progress

import "context"

type listenerKey struct{}

// WithListener returns a context for which [Report] calls listener. listener must be safe for concurrent use.
func WithListener(ctx context.Context, listener func()) context.Context {
	return context.WithValue(ctx, listenerKey{}, listener)
}

// Report calls the listener of ctx, if it has one.
func Report(ctx context.Context) {
	if listener, ok := ctx.Value(listenerKey{}).(func()); ok {
		listener()
	}
}
