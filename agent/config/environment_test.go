package config

import (
	"os"
	"testing"

	"github.com/troupe-sh/troupe/internal/envtest"
)

// The tests run with an empty home directory and a minimal environment, so the developer's settings cannot affect them.
func TestMain(m *testing.M) { os.Exit(envtest.Run(m)) }
