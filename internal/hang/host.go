package hang

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/troupe-sh/troupe/internal/diskprobe"
)

// diskTimeout is how long a write can take before the disk counts as stalled.
const diskTimeout = 2 * time.Second

// exitPoll is how often a killed process is checked for its exit.
const exitPoll = 10 * time.Millisecond

// host is what a Monitor needs of the operating system.
type host interface {
	sample(pid int) sample
	diskResponds() bool
	// kill kills the process pid, provided that find still returns it, and waits briefly until its sockets are free.
	kill(pid int, find func() int) error
}

type linux struct {
	probing sync.Mutex // the prober takes a concurrent probe for a stall
	disk    *diskprobe.Prober
}

func newLinux(probeFile string) *linux {
	return &linux{disk: diskprobe.New(func() error { return diskprobe.Write(probeFile) })}
}

func (l *linux) diskResponds() bool {
	l.probing.Lock()
	defer l.probing.Unlock()
	return l.disk.Responds(diskTimeout)
}

func (*linux) sample(pid int) (s sample) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", pid)) // the pattern is valid
	for _, thread := range threads {
		stat, _ := os.ReadFile(thread + "/stat")
		afterName := bytes.TrimSpace(stat[bytes.LastIndexByte(stat, ')')+1:])
		if len(afterName) == 0 { // the thread has exited
			continue
		}
		state := afterName[0]
		s.exists = s.exists || state != 'Z'
		s.runnable = s.runnable || state == 'R'
		s.blocked = s.blocked || state == 'D'

		var ran, queued time.Duration
		times, _ := os.ReadFile(thread + "/schedstat")
		if _, err := fmt.Sscan(string(times), &ran, &queued); err == nil {
			s.ran += ran
			s.queued += queued
		}
	}
	return s
}

func (l *linux) kill(pid int, find func() int) error {
	process, err := os.FindProcess(pid)
	if err != nil {
		return err
	}
	defer process.Release()
	// FindProcess has opened a pidfd, so checking afterwards rules out PID reuse.
	if find() != pid {
		return os.ErrProcessDone
	}
	if err := process.Kill(); err != nil {
		return err
	}
	for deadline := time.Now().Add(step); l.sample(pid).exists && time.Now().Before(deadline); {
		time.Sleep(exitPoll)
	}
	return nil
}
