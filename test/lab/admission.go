package lab

import (
	"flag"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// The test processes of a checkout count their agents as locked bytes of one file, so the kernel
// corrects the count when a process dies.
const (
	agentsPerCPU = 4
	gateByte     = 0 // locked while a process counts and reserves
	lastSlot     = 1024
)

var admission = struct {
	sync.Mutex
	tests   map[string]*reservation // by test name
	waiting int
}{tests: map[string]*reservation{}}

// reservation holds the slots of a test and its subtests.
type reservation struct {
	file   *os.File
	slots  map[int64]bool
	agents map[string]bool // by host ID
}

// Admit waits until fewer agents run than the machine has CPUs for, and reserves that many more
// until the test ends. A test waits only once, because it could deadlock while it holds slots.
// Hosts and clusters call Admit themselves. Outside a test it does nothing.
func Admit(t TB, agents int) {
	t.Helper()
	admit(t, agents)
}

func admit(t TB, agents int) *reservation {
	t.Helper()
	test, ok := t.(interface{ Name() string })
	if !ok {
		return nil
	}
	admission.Lock()
	defer admission.Unlock()
	for name := test.Name(); name != "."; name = path.Dir(name) {
		if r := admission.tests[name]; r != nil {
			return r
		}
	}
	r := openReservation(t)
	t.Cleanup(func() {
		admission.Lock()
		defer admission.Unlock()
		delete(admission.tests, test.Name())
		r.file.Close()
	})
	began := time.Now()
	for admission.waiting++; !r.tryReserve(agents, agentsPerCPU*runtime.NumCPU()); {
		// Parallel subtests of an admitted test cannot start while waiting tests use up -parallel.
		if len(admission.tests) > 0 && strconv.Itoa(admission.waiting) == flag.Lookup("test.parallel").Value.String() {
			r.grow(agents)
			break
		}
		admission.Unlock()
		time.Sleep(200 * time.Millisecond)
		admission.Lock()
	}
	admission.waiting--
	admission.tests[test.Name()] = r
	if waited := time.Since(began).Round(time.Second); waited > 0 {
		t.Logf("waited %s for other tests' agents", waited)
	}
	return r
}

func openReservation(t TB) *reservation {
	t.Helper()
	root, err := Root()
	if err != nil {
		t.Fatalf("%v", err)
	}
	if err := os.MkdirAll(filepath.Join(root, ".cache"), 0o755); err != nil {
		t.Fatalf("%v", err)
	}
	return openReservationAt(t, filepath.Join(root, ".cache", "agents.lock"))
}

func openReservationAt(t TB, name string) *reservation {
	t.Helper()
	file, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		t.Fatalf("%v", err)
	}
	return &reservation{file: file, slots: map[int64]bool{}, agents: map[string]bool{}}
}

// tryReserve takes n slots if others hold fewer than limit. It ignores n in that comparison, so that
// single nodes do not starve a cluster.
func (r *reservation) tryReserve(n, limit int) bool {
	if !r.setLock(gateByte, unix.F_WRLCK) {
		return false
	}
	defer r.setLock(gateByte, unix.F_UNLCK)
	held := 0
	for slot := int64(1); slot <= lastSlot && held < limit; slot++ {
		lock := unix.Flock_t{Type: unix.F_WRLCK, Start: slot, Len: 1}
		if unix.FcntlFlock(r.file.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK {
			held++
		}
	}
	if held < limit {
		r.grow(n)
	}
	return held < limit
}

// grow takes free slots until the reservation has n.
func (r *reservation) grow(n int) {
	for slot := int64(1); slot <= lastSlot && len(r.slots) < n; slot++ {
		if r.setLock(slot, unix.F_WRLCK) {
			r.slots[slot] = true
		}
	}
}

func (r *reservation) setLock(offset int64, kind int16) bool {
	return unix.FcntlFlock(r.file.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: kind, Start: offset, Len: 1}) == nil
}

// setRunning records whether a host has an agent, without waiting. r may be nil.
func (r *reservation) setRunning(host string, running bool) {
	if r == nil {
		return
	}
	admission.Lock()
	defer admission.Unlock()
	if !running {
		delete(r.agents, host) // the test's next agent reuses the slot
		return
	}
	r.agents[host] = true
	r.grow(len(r.agents))
}
