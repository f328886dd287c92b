// Package librarylog sets the level of the messages that Kubernetes' libraries log. Its tests are in agent/daemon.
package librarylog

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"syscall"

	"github.com/troupe-sh/troupe/actors/control/guests"
)

// Handler returns a handler that lowers informational messages to debug level, and passes them to next.
func Handler(next slog.Handler) slog.Handler { return libraryHandler{next} }

type libraryHandler struct{ slog.Handler }

const levelStep = slog.LevelInfo - slog.LevelDebug

func demoted(l slog.Level) slog.Level {
	if l >= slog.LevelWarn {
		return l
	}
	return l - levelStep
}

// Enabled implements [slog.Handler].
func (a libraryHandler) Enabled(ctx context.Context, l slog.Level) bool {
	return a.Handler.Enabled(ctx, demoted(l))
}

// Handle implements [slog.Handler]. It logs a client's disconnection, as after each exec,
// and a controller's routine retry at debug level.
func (a libraryHandler) Handle(ctx context.Context, r slog.Record) error {
	r.Level = demoted(r.Level)
	if guests.IsRoutineMessage(r.Message) {
		r.Level = slog.LevelDebug
	}
	r.Attrs(func(attr slog.Attr) bool {
		if err, ok := attr.Value.Any().(error); ok && (isDisconnection(err) || guests.IsRoutine(err)) {
			r.Level = slog.LevelDebug
		}
		return true
	})
	if !a.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	return a.Handler.Handle(ctx, r)
}

// isDisconnection reports whether err comes from a connection or request that has already ended.
// The API server logs "post-timeout activity" when a write outlasts its client or its deadline.
func isDisconnection(err error) bool {
	if errors.Is(err, net.ErrClosed) || errors.Is(err, syscall.EPIPE) {
		return true
	}
	text := fmt.Sprint(err)
	return strings.HasPrefix(text, "FinishRequest: post-timeout activity") && strings.Contains(text, ", panicked: false,")
}

// WithAttrs implements [slog.Handler].
func (a libraryHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return libraryHandler{a.Handler.WithAttrs(attrs)}
}

// WithGroup implements [slog.Handler].
func (a libraryHandler) WithGroup(name string) slog.Handler {
	return libraryHandler{a.Handler.WithGroup(name)}
}
