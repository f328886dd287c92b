package installation

import (
	"context"
	"os"
	"os/exec"

	"github.com/troupe-sh/troupe/messages"
)

// Method returns how the running programs were installed.
func Method(ctx context.Context) messages.Installation_Method {
	self, _ := os.Executable() // no package owns an empty path
	_, managed := releaseOf(self)
	switch {
	case managed:
		return messages.Installation_SCRIPT
	case exec.CommandContext(ctx, "dpkg-query", "--search", self).Run() == nil:
		return messages.Installation_DEB
	case exec.CommandContext(ctx, "rpm", "--query", "--file", self).Run() == nil:
		return messages.Installation_RPM
	case os.Getenv("container") != "": // systemd's convention for marking a container
		return messages.Installation_CONTAINER
	}
	return messages.Installation_MANUAL
}
