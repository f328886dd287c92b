package ctrd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"

	profiles "github.com/containerd/containerd/v2/contrib/apparmor"
)

// defaultAppArmorProfile differs from the name of containerd's profile, which can already be loaded without
// stackedLabelRules.
const defaultAppArmorProfile = "troupe-default"

// stackedLabelRules let a container's processes signal and trace each other if the kernel stacks the runtime's
// profile on theirs, as Ubuntu 25.10 does for exec. The kernel sorts a stack by name, so the container's profile
// comes before "unconfined", but after "crun" and "runc".
const stackedLabelRules = `
  signal (send,receive) peer="%[1]s//&*",
  signal (send,receive) peer="*//&%[1]s",
  ptrace (trace,tracedby,read,readby) peer="%[1]s//&*",
  ptrace (trace,tracedby,read,readby) peer="*//&%[1]s",
`

const appArmorParserTimeout = time.Minute

// generateAppArmorProfile returns containerd's default profile with stackedLabelRules.
func generateAppArmorProfile(name string) (string, error) {
	profile, err := profiles.DumpDefaultProfile(name)
	if err != nil {
		return "", err
	}
	unclosed, ok := strings.CutSuffix(strings.TrimSpace(profile), "}")
	if !ok {
		return "", errors.New("containerd's profile does not end with a closing brace")
	}
	return unclosed + fmt.Sprintf(stackedLabelRules, name) + "}\n", nil
}

func loadAppArmorProfile(profile string) error {
	ctx, cancel := context.WithTimeout(context.Background(), appArmorParserTimeout)
	defer cancel()
	parser := exec.CommandContext(ctx, "/sbin/apparmor_parser", "--skip-cache", "--replace")
	parser.Stdin = strings.NewReader(profile)
	parser.WaitDelay = time.Second
	if output, err := parser.CombinedOutput(); err != nil {
		return fmt.Errorf("apparmor_parser: %w: %s", err, bytes.TrimSpace(output))
	}
	return nil
}
