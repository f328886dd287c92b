package lab

import (
	"bytes"
	"debug/elf"
	"debug/gosym"
	"encoding/binary"
	"errors"
	"slices"

	"golang.org/x/sys/unix"
)

// Go reads the time without libc, so libfaketime has no effect, and time namespaces leave the wall clock alone.
// A changed runtime would recompile every dependency. This file therefore edits a built program's machine code.

const (
	offsetAddress = 0x200000 // where a patched program maps its offset, below its own segments
	entryField    = 24       // the position of the entry point in an ELF header
	branchSize    = 5        // of a call or jump with a 32-bit distance
)

// scaleMonotonic is "imul rcx, 1e9" in the runtime's time_linux_amd64.s. At that instruction, rax holds the wall
// clock's seconds.
var scaleMonotonic = instruction("\x48\x69\xc9", 1e9)

// patchClock changes a program so that time.Now adds the seconds in offsetFile.
func patchClock(program []byte, offsetFile string) error {
	file, err := elf.NewFile(bytes.NewReader(program))
	if err != nil {
		return err
	}
	text, lines := file.Section(".text"), file.Section(".gopclntab")
	if file.Machine != elf.EM_X86_64 || file.Type != elf.ET_EXEC || lines == nil {
		return errors.New("it must be a Go program for amd64 that is not position-independent")
	}
	functions, err := gosym.NewTable(nil, gosym.NewLineTable(program[lines.Offset:][:lines.Size], text.Addr))
	if err != nil {
		return err
	}
	now := functions.LookupFunc("time.now")
	spare := functions.LookupFunc("runtime.debugCallV2") // only debuggers call it, so the new code can replace it
	if now == nil || spare == nil {
		return errors.New("its runtime lacks time.now or runtime.debugCallV2")
	}
	body := func(f *gosym.Func) []byte { return program[text.Offset+f.Entry-text.Addr:][:f.End-f.Entry] }

	code := slices.Concat(
		instruction("\x48\x03\x04\x25", offsetAddress), // add rax, [offsetAddress]
		scaleMonotonic,
		[]byte("\xc3"), // ret
	)
	nextAddress := func() uint64 { return spare.Entry + uint64(len(code)) }
	path := nextAddress()
	code = append(code, offsetFile+"\x00"...)
	entry := nextAddress()
	code = append(code, mapOffsetFile(path)...)
	code = append(code, branch("\xe9", nextAddress(), file.Entry)...) // jmp

	at := bytes.Index(body(now), scaleMonotonic)
	if at < 0 || len(code) > len(body(spare)) {
		return errors.New("this Go version has changed time.now or runtime.debugCallV2")
	}
	copy(body(spare), code)
	copy(body(now)[at:], append(branch("\xe8", now.Entry+uint64(at), spare.Entry), "\x66\x90"...)) // call; nop
	binary.LittleEndian.PutUint64(program[entryField:], entry)
	return nil
}

// mapOffsetFile returns code that maps zeros at offsetAddress, and then the file whose name is at the address path.
// If the file is missing, the later system calls fail and the zeros stay.
func mapOffsetFile(path uint64) []byte {
	const sysOpen, sysClose, sysMmap = 2, 3, 9
	systemCall := func(number uint32) []byte {
		return append(instruction("\xb8", number), "\x0f\x05"...) // mov eax, number; syscall
	}
	mmap := func(flags uint32) []byte {
		return slices.Concat(
			instruction("\xbf", offsetAddress),            // mov edi, address
			instruction("\xbe", 8),                        // mov esi, length
			instruction("\xba", unix.PROT_READ),           // mov edx, protection
			instruction("\x41\xba", unix.MAP_FIXED|flags), // mov r10d, flags
			instruction("\x41\xb9", 0),                    // mov r9d, position
			systemCall(sysMmap),
		)
	}
	return slices.Concat(
		mmap(unix.MAP_PRIVATE|unix.MAP_ANONYMOUS),
		instruction("\xbf", uint32(path)),  // mov edi, path
		instruction("\xbe", unix.O_RDONLY), // mov esi, flags
		systemCall(sysOpen),
		[]byte("\x49\x89\xc0"), // mov r8, rax
		mmap(unix.MAP_SHARED),
		[]byte("\x4c\x89\xc7"), // mov rdi, r8
		systemCall(sysClose),
	)
}

func instruction(opcode string, operand uint32) []byte {
	return binary.LittleEndian.AppendUint32([]byte(opcode), operand)
}

func branch(opcode string, from, to uint64) []byte {
	return instruction(opcode, uint32(to-from-branchSize))
}
