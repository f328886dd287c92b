package hostsoftware

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/vishvananda/netns"
)

// Namespace is a [Host] for tests that run no agent.
type Namespace struct {
	T      testing.TB
	Handle netns.NsHandle
}

// Exec runs a command in the namespace, and returns its output.
func (n Namespace) Exec(name string, args ...string) string {
	n.T.Helper()
	enter := []string{fmt.Sprintf("--net=/proc/%d/fd/%d", os.Getpid(), int(n.Handle)), "--", name}
	out, err := exec.Command("nsenter", append(enter, args...)...).CombinedOutput()
	if err != nil {
		n.T.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
	return string(out)
}
