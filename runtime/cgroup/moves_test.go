package cgroup

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func TestThisProcessIsMovedToWhereItIs(t *testing.T) {
	listed, err := os.ReadFile(ownProcesses())
	if err != nil || !slices.Contains(strings.Fields(string(listed)), strconv.Itoa(os.Getpid())) {
		t.Errorf("%q has %q: %v", ownProcesses(), listed, err)
	}
}
