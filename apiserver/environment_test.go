package apiserver

import (
	"os"
	"runtime/debug"
	"testing"

	"github.com/troupe-sh/troupe/internal/envtest"
)

// memoryLimit keeps these tests within 2 GiB. About 500 MiB stay in use, mostly kubectl's commands, which cobra
// never releases. With make's GOGC=400, the heap would grow to five times that.
const memoryLimit = 1500 << 20

func TestMain(m *testing.M) {
	debug.SetMemoryLimit(memoryLimit)
	os.Exit(envtest.Run(m))
}
