//go:build integration

package recovery_test

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// Another process has the kubelet API's port. The agent must start anyway, report the failed listener (a "host
// service") in "troupe why", and retry until the port is free.
func TestAHostServiceWaitsForItsPort(t *testing.T) {
	t.Parallel()
	h := e2e.NewHost(t, lab.Options{})
	var squatter net.Listener
	if err := h.In(func() (err error) {
		squatter, err = net.Listen("tcp4", ":10250")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	defer squatter.Close()
	h.Up()
	// LastFailure keeps the port conflict even after the listener has recovered.
	waitListenerState := func(state string) {
		t.Helper()
		lab.Eventually(t, e2e.Timeout, "the kubelet API is "+state, func() error {
			if a := e2e.Actors(t, h)["host/kubelet-api"]; a.State != state || !strings.Contains(a.LastFailure, "address already in use") {
				return fmt.Errorf("%+v", a)
			}
			return nil
		})
	}
	waitListenerState("Failed")
	e2e.WaitOutput(t, h, "host/kubelet-api", "why", "node", h.Name)
	squatter.Close()
	waitListenerState("Running")
	lab.Eventually(t, e2e.Timeout, "the failure is no longer reported", func() error {
		if out := h.Troupe("why", "node", h.Name); strings.Contains(out, "host/kubelet-api") {
			return fmt.Errorf("%s", out)
		}
		return nil
	})
	e2e.WaitOutput(t, h, "10250", "get", "node", h.Name, "-o", "jsonpath={.status.daemonEndpoints}")
}
