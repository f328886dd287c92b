package hangs

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"github.com/troupe-sh/troupe/internal/must"
)

// runcWrapper runs the faults in its directory, and then runc.
const runcWrapper = `#!/bin/sh
runc=%q
for fault in "${0%%/*}"/*.fault; do
	[ ! -e "$fault" ] || . "$fault"
done
exec "$runc" "$@"
`

// wrapRunc returns a directory for the front of an agent's PATH.
func wrapRunc(t *testing.T) string {
	dir := t.TempDir()
	script := fmt.Appendf(nil, runcWrapper, must.Get(exec.LookPath("runc"))(t))
	must.Succeed(t, os.WriteFile(filepath.Join(dir, "runc"), script, 0o755))
	return dir
}

// interceptRunc runs a script before a subcommand of the victim's runc, until repair is called or the row ends.
func (s *scenario) interceptRunc(subcommand, script string) (repair func()) {
	path := filepath.Join(s.runcDir, s.namespace+".fault")
	install := func(text string) { // atomically, because the pods of other rows are starting
		must.Succeed(s.t, os.WriteFile(path+".new", []byte(text), 0o644), os.Rename(path+".new", path))
	}
	install(fmt.Sprintf(`case " $* " in *" %s "*) %s;; esac`, subcommand, script))
	repair = sync.OnceFunc(func() { install("") })
	s.t.Cleanup(repair)
	return repair
}

// breakRunc makes every container on the victim fail to start.
func (s *scenario) breakRunc() (repair func()) { return s.interceptRunc("run", "exit 1") }

// hangPoint is a script that runs before runc hangs.
type hangPoint string

const (
	beforeItsWork hangPoint = ":"
	afterItsWork  hangPoint = `"$runc" "$@"`
)

// hangRunc makes the next subcommand of runc for an app hang. awaitHang returns the hung process's PID.
func (s *scenario) hangRunc(name, subcommand string, at hangPoint) (awaitHang func() int) {
	once := filepath.Join(s.t.TempDir(), "once")
	// The shim runs runc in a subdirectory of the container's bundle.
	s.interceptRunc(subcommand, fmt.Sprintf(`
		if grep -qs '"APP=%s/%s"' ../config.json && mkdir %q 2>/dev/null; then
			%s
			echo $$ >%[3]q/pid
			kill -STOP $$
		fi`, s.namespace, name, once, at))
	return func() (pid int) {
		s.eventually("runc "+subcommand+" hangs", func() error {
			text, err := os.ReadFile(filepath.Join(once, "pid"))
			if err == nil {
				_, err = fmt.Sscan(string(text), &pid)
			}
			return err
		})
		process := must.Get(os.FindProcess(pid))(s.t)
		s.t.Cleanup(func() { _ = process.Signal(syscall.SIGKILL) }) // Troupe has normally killed it
		return pid
	}
}
