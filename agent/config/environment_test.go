package config

import (
	"os"
	"testing"

	"github.com/troupe-sh/troupe/internal/envtest"
)

func TestMain(m *testing.M) { os.Exit(envtest.Run(m)) }
