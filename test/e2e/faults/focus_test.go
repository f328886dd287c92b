//go:build integration && long

package faults_test

import (
	"fmt"
	"os"
	"sync/atomic"
	"testing"

	"github.com/troupe-sh/troupe/test/lab/harness"
)

var anySelected atomic.Bool

// selected reports whether FOCUS selects the case with this name.
func selected(name string) bool {
	matches := harness.Focus().MatchString(name)
	if matches {
		anySelected.Store(true)
	}
	return matches
}

// TestMain fails if FOCUS selects no case. Two tests have cases, and some names depend on the files of a running node.
func TestMain(m *testing.M) {
	code := m.Run()
	if focus := harness.Focus().String(); code == 0 && focus != "" && !anySelected.Load() {
		fmt.Printf("no case matches %q; cases have names such as \"power cut of m1\" and \"links/home\"\n", focus)
		code = 1
	}
	os.Exit(code)
}
