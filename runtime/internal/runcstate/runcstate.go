// Package runcstate determines the state of a container's main process from runc's files and from /proc. It works
// while runc or the shim hangs.
package runcstate

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// Root is where runc keeps containers, under both Troupe's shim and containerd's.
const Root = "/run/containerd/runc"

// Phase is the progress of a container's main process.
type Phase int

// The phases.
const (
	Unknown   Phase = iota // the files are not runc's, or cannot be read
	Unstarted              // runc has not executed the container's command
	Running
	Exited // its main thread has exited, and the shim has not reaped it
	Reaped // it no longer exists, so only the shim knows its exit code
)

// Process is a container's main process.
type Process struct {
	Phase    Phase
	PID      int // 0 if runc has recorded none
	Threads  int
	ExitCode uint32 // valid in the phase Exited

	ParentPID int    // its shim
	Bundle    string // the container's OCI bundle directory
}

// Read returns the main process of a container in a containerd namespace. A container that runc has deleted is
// Unstarted again.
func Read(namespace, id string) Process { return read(filepath.Join(Root, namespace, id)) }

// IDs returns the containers that runc knows in a containerd namespace.
func IDs(namespace string) (ids []string) {
	entries, _ := os.ReadDir(filepath.Join(Root, namespace)) // missing until the first container
	for _, e := range entries {
		ids = append(ids, e.Name())
	}
	return ids
}

// read relies on the order in which runc works: it creates dir, then exec.fifo and the process, then state.json, and
// only then lets the process execute the command. crun has no state.json, and removes its exec.fifo before the
// command runs, so its started containers are Unknown.
func read(dir string) Process {
	text, err := os.ReadFile(filepath.Join(dir, "state.json"))
	if errors.Is(err, fs.ErrNotExist) {
		_, dirErr := os.Stat(dir)
		_, fifoErr := os.Stat(filepath.Join(dir, "exec.fifo"))
		if errors.Is(dirErr, fs.ErrNotExist) || fifoErr == nil {
			return Process{Phase: Unstarted}
		}
	}
	var state struct {
		PID       int    `json:"init_process_pid"`
		StartTime uint64 `json:"init_process_start"`
		Config    struct{ Labels []string }
	}
	if json.Unmarshal(text, &state) != nil || state.PID <= 0 {
		return Process{}
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", state.PID))
	if errors.Is(err, fs.ErrNotExist) {
		return Process{Phase: Reaped, PID: state.PID}
	}
	p := parseStat(stat, state.PID, state.StartTime)
	for _, label := range state.Config.Labels { // runc appends its own label to the spec's annotations
		if bundle, ok := strings.CutPrefix(label, "bundle="); ok {
			p.Bundle = bundle
		}
	}
	return p
}

// Fields of /proc/PID/stat, numbered as in proc(5).
const (
	fieldState     = 3 // the first after the name, which can contain anything
	fieldParent    = 4
	fieldFlags     = 9
	fieldThreads   = 20
	fieldStartTime = 22
	fieldExitCode  = 52
)

// flagForkNoExec is the kernel's PF_FORKNOEXEC: the process has not executed a program since it was forked.
const flagForkNoExec = 0x40

// flagExiting is the kernel's PF_EXITING.
const flagExiting = 0x4

func parseStat(stat []byte, pid int, startTime uint64) Process {
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	if len(fields) <= fieldExitCode-fieldState {
		return Process{}
	}
	number := func(field int) uint64 {
		n, _ := strconv.ParseUint(fields[field-fieldState], 10, 64) // the kernel writes only numbers there
		return n
	}
	if number(fieldStartTime) != startTime { // the PID was reused
		return Process{Phase: Reaped, PID: pid}
	}
	p := Process{Phase: Running, PID: pid, ParentPID: int(number(fieldParent)), Threads: int(number(fieldThreads))}
	// Process 1 of a PID namespace sleeps in its exit until the shim has reaped all exec processes. In the other
	// states, an exiting process may not have set its exit code yet.
	settled := fields[0] == "Z" || fields[0] == "S"
	switch flags := number(fieldFlags); {
	case flags&flagForkNoExec != 0:
		p.Phase = Unstarted
	case flags&flagExiting != 0 && settled:
		p.Phase = Exited
		p.ExitCode = ExitCode(unix.WaitStatus(number(fieldExitCode)))
	}
	return p
}

// ExitCode returns the code that a shim reports for status.
func ExitCode(status unix.WaitStatus) uint32 {
	if status.Signaled() {
		return 128 + uint32(status.Signal())
	}
	return uint32(status.ExitStatus())
}
