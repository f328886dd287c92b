package upgrade

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

const (
	maxLogRead  = 16 << 20
	maxLogQuote = 500
)

// agentLog finds what the new agent has logged, for an administrator who is not on the node.
type agentLog struct {
	file   string // empty under systemd
	offset int64  // the file's size before the new agent started
}

func openAgentLog(d agentdirs.Dirs, systemd bool) agentLog {
	if systemd {
		return agentLog{}
	}
	l := agentLog{file: d.Log()}
	if info, err := os.Stat(l.file); err == nil {
		l.offset = info.Size()
	}
	return l
}

// lastError returns ": " and the line that explains the exit of a process, or "" if there is none.
func (l agentLog) lastError(ctx context.Context, pid int) string {
	var text []byte
	if l.file == "" {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		text, _ = exec.CommandContext(ctx, "journalctl", "--boot", "--output=cat", "--no-pager", fmt.Sprint("_PID=", pid)).Output()
	} else if f, err := os.Open(l.file); err == nil {
		defer f.Close()
		text, _ = io.ReadAll(io.NewSectionReader(f, l.offset, maxLogRead))
	}
	if line := exitLine(string(text)); line != "" {
		return ": " + line
	}
	return ""
}

// exitLine returns the first line with which the Go runtime or trouped reports a fatal error.
func exitLine(log string) string {
	for line := range strings.Lines(log) {
		for _, prefix := range []string{"panic: ", "fatal error: ", "SIGSEGV: ", "SIGILL: ", "trouped: "} {
			if strings.HasPrefix(line, prefix) && !strings.HasPrefix(line, "trouped: "+restartPrefix) {
				return strings.ToValidUTF8(strings.TrimSpace(line[:min(len(line), maxLogQuote)]), "")
			}
		}
	}
	return ""
}

// restartPrefix begins the old agent's last line.
const restartPrefix = "restarting the agent"
