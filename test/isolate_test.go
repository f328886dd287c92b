//go:build integration

package test_test

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// The script test/isolate runs a program in its own mount and PID namespaces, with an empty /run and a filtered
// environment. Afterwards, it removes the program's mounts, loop devices, temporary files and cgroups.

// untidy leaves a mount, two loop devices and a frozen daemon in a cgroup, and prints what it sees.
const untidy = `
mkdir "$TMPDIR/mnt"; mount -t tmpfs tmpfs "$TMPDIR/mnt"
image=$TMPDIR/image-$TROUPE_TEST_RUN; truncate -s 1M "$image"; losetup -f "$image"
truncate -s 1M "$image-gone"; losetup -f "$image-gone"; rm "$image-gone"
group=/sys/fs/cgroup; [ ! -d $group/freezer ] || group=$group/freezer
group=$group/lab-$TROUPE_TEST_RUN-1; mkdir -p $group/pod
setsid sleep 600 & echo $! >$group/pod/cgroup.procs
if [ -e $group/pod/freezer.state ]; then echo FROZEN >$group/pod/freezer.state; else echo 1 >$group/pod/cgroup.freeze; fi
echo $group ${image##*/} $(basename $(findmnt -fno FSROOT -d backward "$TMPDIR")) ${TROUPE_CREDENTIAL-} $(ls -d "$0" 2>/dev/null)
exec sleep 600`

func TestIsolateLeavesNothingAfterAnInterrupt(t *testing.T) {
	hostFile, err := os.MkdirTemp("/run", "host")
	if err != nil {
		t.Fatal(err)
	}
	defer os.Remove(hostFile)
	c := exec.CommandContext(t.Context(), "./isolate", "env", "--default-signal", "sh", "-ec", untidy, hostFile)
	c.Env, c.Stderr = append(os.Environ(), "TROUPE_CREDENTIAL=real"), t.Output()
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	out, err := c.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	line, _ := bufio.NewReader(out).ReadString('\n')
	if err := syscall.Kill(-c.Process.Pid, syscall.SIGINT); err != nil {
		t.Error(err)
	}
	if c.Wait() == nil {
		t.Error("an interrupted run succeeded")
	}
	// A fourth field would be TROUPE_CREDENTIAL or the host's directory in /run, which must both be hidden.
	seen := strings.Fields(line)
	if len(seen) != 3 {
		t.Fatalf("the program printed %q, want its cgroup, image and directory, and nothing of the host's", line)
	}
	for _, left := range []string{seen[0], filepath.Join("/var/tmp", seen[2])} {
		if _, err := os.Stat(left); err == nil {
			t.Errorf("%s is left", left)
		}
	}
	if devices, err := exec.Command("losetup").Output(); err != nil || strings.Contains(string(devices), seen[1]) {
		t.Errorf("loop devices: %v\n%s", err, devices)
	}
}

// A nested test/isolate cleans up while the outer one has a loop device. The final detach fails if that device is
// gone.
func TestIsolateKeepsTheLoopDevicesOfAnotherRun(t *testing.T) {
	const script = `truncate -s 1M "$TMPDIR/image"; device=$(losetup --find --show "$TMPDIR/image")
"$0" true
losetup --detach "$device"`
	isolate, err := filepath.Abs("isolate")
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.CommandContext(t.Context(), isolate, "sh", "-ec", script, isolate).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
