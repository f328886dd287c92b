package installation

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"time"
)

const restoreLabelsTimeout = time.Minute

// RestoreLabels gives the release's files the SELinux labels that the host's policy specifies. Unpacked programs
// inherit the label of PREFIX/lib, with which the agent can start them, but systemd cannot.
//
// On a host without SELinux, restorecon is missing or does nothing.
func (r Release) RestoreLabels(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, restoreLabelsTimeout)
	defer cancel()
	c := exec.CommandContext(ctx, "restorecon", "-R", string(r))
	output, err := c.CombinedOutput()
	if err == nil || errors.Is(err, exec.ErrNotFound) {
		return nil
	}
	return fmt.Errorf("restore the SELinux labels that systemd needs to start the agent: %s: %w: %s", c, err, bytes.TrimSpace(output))
}
