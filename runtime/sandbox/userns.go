package sandbox

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/moby/sys/userns"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/runtime/container"
)

// A pod with its own user namespace has IDsPerPod host IDs for users, and the same for groups.
// They come from a range that systemd leaves unassigned and that is above the default
// ranges of /etc/subuid.
const (
	IDsPerPod = 1 << 16

	firstPodID = 0x7000_0000
	lastPodID  = 0x7ffd_ffff
)

// HostRoot is the host ID of user and group 0 of a sandbox: 0 without a user namespace.
func (s *Store) HostRoot(id string) (uint32, error) {
	rec, _, err := s.readRecord(id)
	if err != nil {
		return 0, fmt.Errorf("sandbox %s: %w", id, err)
	}
	return rec.HostRoot, nil
}

// findFreeIDRange returns the first ID of a range that no sandbox's record has. The caller holds
// s.allocating until it has written its own record.
func (s *Store) findFreeIDRange() (uint32, error) {
	pods, err := os.ReadDir(s.podsDir())
	if err != nil {
		return 0, err
	}
	used := map[uint32]bool{}
	for _, pod := range pods {
		if rec, _, err := s.readRecord(pod.Name()); err == nil {
			used[rec.HostRoot] = true
		}
	}
	for first := uint32(firstPodID); first < lastPodID; first += IDsPerPod {
		if !used[first] {
			return first, nil
		}
	}
	return 0, fmt.Errorf("all ranges of user IDs are in use: remove pods with hostUsers: false: %w", container.ErrBusy)
}

// enterUserOwned creates and pins a user namespace, and moves the calling thread into new
// network, IPC and UTS namespaces that it owns. A process with threads cannot create a user
// namespace, so a child does, which stops at its exec and is killed there.
func enterUserOwned(hostRoot uint32, pin string) error {
	ids := []syscall.SysProcIDMap{{HostID: int(hostRoot), Size: IDsPerPod}}
	child, err := os.StartProcess("/proc/self/exe", []string{"troupe-userns"}, &os.ProcAttr{Sys: &syscall.SysProcAttr{
		Cloneflags:  unix.CLONE_NEWUSER | unix.CLONE_NEWNET | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS,
		UidMappings: ids, GidMappings: ids, GidMappingsEnableSetgroups: true,
		Ptrace: true, Pdeathsig: syscall.SIGKILL,
	}})
	if errors.Is(err, unix.EPERM) && userns.RunningInUserNS() {
		return fmt.Errorf("hostUsers: false needs the IDs %d to %d in the node's own user namespace: %w: remove the field, or extend the ID map of the node's container",
			hostRoot, hostRoot+IDsPerPod-1, err)
	}
	if err != nil {
		return fmt.Errorf("create a user namespace for hostUsers: false (check the sysctl user.max_user_namespaces): %w", err)
	}
	defer func() {
		_ = child.Kill()
		for { // Wait also returns for the stop of a traced child
			var status unix.WaitStatus
			_, err := unix.Wait4(child.Pid, &status, 0, nil)
			failed := err != nil && !errors.Is(err, unix.EINTR)
			exited := err == nil && !status.Stopped()
			if failed || exited {
				break
			}
		}
		_ = child.Release()
	}()
	dir := fmt.Sprintf("/proc/%d/ns/", child.Pid)
	for _, ns := range pins {
		if ns.flag != unix.CLONE_NEWUSER {
			err = errors.Join(err, joinNamespace(dir+ns.name, ns.flag))
		}
	}
	if err != nil {
		return err
	}
	return bind(dir+"user", pin)
}
