package hang

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// ListenerOf returns a [Process.PID] that finds the process listening on a unix socket. It needs no
// help from that process, which another release may have started. SO_PEERCRED would name the socket's
// creator, which can be an agent.
func ListenerOf(socket string) func() int {
	return func() int {
		sockets := listeningAt(socket)
		if len(sockets) == 0 {
			return 0
		}
		ownNamespace, _ := os.Readlink("/proc/self/ns/pid")
		processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
		for _, dir := range processes {
			pid, _ := strconv.Atoi(filepath.Base(dir))
			namespace, _ := os.Readlink(dir + "/ns/pid")
			inContainer := namespace != ownNamespace // there, the same path is another file
			if pid != os.Getpid() && !inContainer && holdsAny(dir, sockets) {
				return pid
			}
		}
		return 0
	}
}

// listeningAt returns the listening sockets that are bound to path, as the links in /proc/PID/fd name them.
func listeningAt(path string) map[string]bool {
	const (
		flagsColumn, inodeColumn = 3, 6
		listening                = "00010000"
	)
	sockets := map[string]bool{}
	table, _ := os.ReadFile("/proc/thread-self/net/unix")
	for line := range strings.Lines(string(table)) {
		beforePath, matches := strings.CutSuffix(line, " "+path+"\n")
		columns := strings.Fields(beforePath)
		if matches && len(columns) == inodeColumn+1 && columns[flagsColumn] == listening {
			sockets["socket:["+columns[inodeColumn]+"]"] = true
		}
	}
	return sockets
}

func holdsAny(processDir string, files map[string]bool) bool {
	descriptors, _ := filepath.Glob(processDir + "/fd/*")
	for _, fd := range descriptors {
		if target, _ := os.Readlink(fd); files[target] {
			return true
		}
	}
	return false
}
