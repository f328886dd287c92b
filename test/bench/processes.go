package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	// idleSpan is the time over which idle CPU usage is measured. An idle Go program collects
	// garbage once in that time.
	idleSpan = 2 * time.Minute

	shimProgram = "containerd-shim-troupe-v2"
)

// program is the running processes of one executable.
type program struct {
	name string
	pids []int
}

// processFinder is a lab host or a Kubernetes node.
type processFinder interface{ Processes(name string) []int }

// findPrograms waits until each of the programs has count processes on the host.
func findPrograms(b *bench, h processFinder, count int, names ...string) (found []program) {
	for _, name := range names {
		var pids []int
		lab.Eventually(b, waitTimeout, fmt.Sprintf("%s has %d processes", name, count), func() error {
			if pids = h.Processes(name); len(pids) != count {
				return fmt.Errorf("found %d", len(pids))
			}
			return nil
		})
		found = append(found, program{name, pids})
	}
	return found
}

func pidsOf(programs []program) (pids []int) {
	for _, p := range programs {
		pids = append(pids, p.pids...)
	}
	return pids
}

// mebibytes is the sum of a field of /proc/PID/status over the processes.
func mebibytes(b *bench, pids []int, field string) (sum float64) {
	for _, pid := range pids {
		sum += float64(residentOf(b, pid, field)) / (1 << 20)
	}
	return sum
}

// cpu returns the total CPU time of the processes.
func cpu(b *bench, pids []int) time.Duration { return statTimes(b, pids, ownTimes) }

// The positions of user and system time in /proc/PID/stat, after the program's name.
const (
	ownTimes   = 11
	childTimes = 13 // of children that have exited
)

func statTimes(b *bench, pids []int, position int) time.Duration {
	var all time.Duration
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		must.Succeed(b, err)
		f := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+2:]))
		for _, ticks := range f[position : position+2] {
			n, err := strconv.ParseInt(ticks, 10, 64)
			must.Succeed(b, err)
			all += time.Duration(n) * 10 * time.Millisecond
		}
	}
	return all
}

// residentOf returns a memory field of /proc/PID/status, such as VmRSS, in bytes.
func residentOf(b *bench, pid int, kind string) int64 { return statusField(b, pid, kind) << 10 }

// statusField returns the number in a field of /proc/PID/status.
func statusField(b *bench, pid int, kind string) int64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	must.Succeed(b, err)
	for line := range strings.Lines(string(status)) {
		if f := strings.Fields(line); f[0] == kind+":" {
			n, err := strconv.ParseInt(f[1], 10, 64)
			must.Succeed(b, err)
			return n
		}
	}
	b.Fatalf("process %d has no %s", pid, kind)
	return 0
}

// cpuMeter returns a function that reports the CPU time that processes have used since, including the commands
// that they ran. It reads their CPU clocks, because /proc has a resolution of 10 ms.
func cpuMeter(b *bench, pids []int) func() time.Duration {
	read := func() (sum time.Duration) {
		for _, pid := range pids {
			var t unix.Timespec
			must.Succeed(b, unix.ClockGettime(int32(^pid<<3|2), &t)) // the ID that clock_getcpuclockid(3) returns
			sum += time.Duration(t.Nano())
		}
		return sum + statTimes(b, pids, childTimes)
	}
	before := read()
	return func() time.Duration { return read() - before }
}
