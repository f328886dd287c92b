package timelapse

import (
	"os"
	"path/filepath"
	"time"
)

// shortened returns a fraction of interval while the benchmark keeps a file for that kind of work, and counts each
// such call with one byte in the file.
func shortened(kind string, interval time.Duration) time.Duration {
	counter, err := os.OpenFile(filepath.Join(os.Getenv("TIMELAPSE_DIR"), kind), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return interval
	}
	defer counter.Close()
	if _, err := counter.Write([]byte{0}); err != nil {
		panic(err)
	}
	return interval / 500
}
