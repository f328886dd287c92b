package upgrade

import (
	"io"
	"os"

	"github.com/troupe-sh/troupe/agent/diskspace"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// localSpaceGuard protects the data disk of the agent at socket. On a host that is no node, or whose data
// directory the user cannot see, it accepts everything.
func localSpaceGuard(socket, dir string) io.Writer {
	dirs, isNode, _ := agentdirs.At(socket) // an error leaves isNode false
	if _, err := os.Stat(dirs.Data); !isNode || err != nil {
		return io.Discard
	}
	return diskspace.NewGuard(dir, dirs.Data)
}
