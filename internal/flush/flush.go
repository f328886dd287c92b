//go:build linux

// Package flush writes the cached data of mounted volumes to storage that may not respond.
package flush

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/moby/sys/mountinfo"
)

// Mounts flushes the file systems and block devices that are mounted below dir, concurrently. It runs sync(1), because
// a process cannot exit while one of its threads waits for a disk.
func Mounts(ctx context.Context, dir string, timeout time.Duration) error {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return err
	}
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(dir))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	commands := syncArguments(dir, mounts)
	results := make(chan error, len(commands))
	for _, args := range commands {
		go func() { results <- runSync(ctx, args) }()
	}
	for range commands {
		select {
		case result := <-results:
			err = errors.Join(err, result)
		case <-ctx.Done():
			return fmt.Errorf("flush the volumes in %s: %w", dir, ctx.Err())
		}
	}
	return err
}

// syncArguments returns the arguments of sync(1) for each file system and block device.
func syncArguments(dir string, mounts []*mountinfo.Info) (commands [][]string) {
	seen := map[[2]int]bool{}
	for _, m := range mounts {
		switch device := [2]int{m.Major, m.Minor}; {
		case m.FSType == "devtmpfs": // a block volume is a bind mount of its device file
			commands = append(commands, []string{m.Mountpoint})
		case m.FSType == "tmpfs" || m.Mountpoint == dir || seen[device]:
		default:
			seen[device] = true
			commands = append(commands, []string{"-f", m.Mountpoint})
		}
	}
	return commands
}

func runSync(ctx context.Context, args []string) error {
	command := exec.CommandContext(ctx, "sync", args...)
	if err := command.Run(); err != nil {
		return fmt.Errorf("%s: %w", command, err)
	}
	return nil
}
