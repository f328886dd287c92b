//go:build !linux

package upgrade

import "io"

// localSpaceGuard accepts everything, because only a Linux host can be a node.
func localSpaceGuard(_, _ string) io.Writer { return io.Discard }
