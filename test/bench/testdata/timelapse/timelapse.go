package timelapse

import (
	"os"
	"path/filepath"
	"time"
)

// counterFile exists while the benchmark wants more work of that kind.
func counterFile(kind string) string { return filepath.Join(os.Getenv("TIMELAPSE_DIR"), kind) }

// shortened returns a fraction of interval while the counter's file exists.
func shortened(kind string, interval time.Duration) time.Duration {
	if _, err := os.Stat(counterFile(kind)); err != nil {
		return interval
	}
	return interval / 500
}

// counted returns value, and appends one byte to the counter's file if that exists.
func counted[T any](kind string, value T) T {
	if counter, err := os.OpenFile(counterFile(kind), os.O_WRONLY|os.O_APPEND, 0); err == nil {
		_, _ = counter.Write([]byte{0}) // after a failure, the agent only does more work
		counter.Close()
	}
	return value
}
