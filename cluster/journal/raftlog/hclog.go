package raftlog

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// raftLogger adapts log for Raft. Info messages are logged at debug level, and so are repeated
// warnings and errors: an unreachable server causes several per second.
func raftLogger(log *slog.Logger) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Level: hclog.Off, Output: io.Discard})
	l.RegisterSink(&slogSink{log: log, lastLogged: make(map[string]time.Time)})
	return l
}

// repeatInterval is how long repeats of a message stay at debug level.
const repeatInterval = time.Minute

type slogSink struct {
	log *slog.Logger

	mu         sync.Mutex
	lastLogged map[string]time.Time // bounded, because Raft's messages are constants
}

// repeats reports whether message was logged at its own level within repeatInterval. If not, it starts a
// new interval.
func (s *slogSink) repeats(message string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if now.Sub(s.lastLogged[message]) < repeatInterval {
		return true
	}
	s.lastLogged[message] = now
	return false
}

// Accept implements [hclog.SinkAdapter].
func (s *slogSink) Accept(_ string, level hclog.Level, message string, args ...any) {
	slogLevel := slog.LevelDebug
	switch level {
	case hclog.Warn:
		slogLevel = slog.LevelWarn
	case hclog.Error:
		slogLevel = slog.LevelError
	}
	if slogLevel > slog.LevelDebug && s.repeats(message) {
		slogLevel = slog.LevelDebug
	}
	for i, arg := range args {
		if format, ok := arg.(hclog.Format); ok && len(format) > 0 { // a format string, then its arguments
			args[i] = fmt.Sprintf(format[0].(string), format[1:]...)
		}
	}
	s.log.Log(context.Background(), slogLevel, "raft: "+message, args...)
}
