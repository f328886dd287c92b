package connection

import (
	"fmt"
	"runtime"
)

// LinuxOnlyError is the error of a command that works only on Linux.
func LinuxOnlyError(command string) error {
	return fmt.Errorf("%q works only on Linux: run it on the node; on this computer, troupe manages a remote cluster through a kubeconfig", command)
}

// CanRunAgent reports whether this operating system can be a node.
const CanRunAgent = runtime.GOOS == "linux"
