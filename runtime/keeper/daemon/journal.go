package daemon

import (
	"encoding/binary"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// journal is a write-ahead file between a stream's FIFO and the log. It is unrelated to the cluster's journal.
//
// splice(2) moves the data, so every byte taken from the FIFO is in this file whenever the keeper is killed.
// The header records each write to the log in advance. On recovery, a log of the recorded size proves that the
// write completed. Otherwise the log is truncated and the write repeated.
type journal struct {
	f    *os.File
	head header
	end  int64 // bytes of data in the file
}

// header is stored at the start of the journal file.
type header struct {
	pos int64 // data up to here is in the log
	// The pending write: logLen bytes at log offset logAt, which advance pos to nextPos.
	logAt, logLen, nextPos int64
	// truncateMark is 1 + the size of the data after a compaction in progress, or 0.
	truncateMark int64
}

const (
	dataOffset = 4096 // the header has its own page, so rewriting it needs no free space

	fillSize             = 64 << 10  // as much as a FIFO holds
	compactThreshold     = 256 << 10 // consumed bytes that trigger a compaction
	idleCompactThreshold = 16 << 10  // the same for an idle stream
)

// openJournal opens or creates a journal. It calls cutLog to truncate a partial write to the log, whose size
// is logSize.
func openJournal(path string, logSize int64, cutLog func(int64) error) (*journal, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	j := &journal{f: f}
	if err := j.recover(logSize, cutLog); err != nil {
		f.Close()
		return nil, fmt.Errorf("recover %s: %w", path, err)
	}
	return j, nil
}

// recover initializes a new file, or loads the header and resolves an interrupted compaction or log write.
func (j *journal) recover(logSize int64, cutLog func(int64) error) error {
	st, err := j.f.Stat()
	if err != nil {
		return err
	}
	if st.Size() < dataOffset {
		if err := j.f.Truncate(dataOffset); err != nil {
			return err
		}
		return j.writeHeader(j.head)
	}
	var b [40]byte // the header's five int64 fields
	if _, err := j.f.ReadAt(b[:], 0); err != nil {
		return err
	}
	for i, v := range []*int64{&j.head.pos, &j.head.logAt, &j.head.logLen, &j.head.nextPos, &j.head.truncateMark} {
		*v = int64(binary.LittleEndian.Uint64(b[8*i:]))
	}
	j.end = st.Size() - dataOffset
	h := &j.head
	if h.truncateMark > 0 && h.truncateMark-1 <= j.end { // finish the interrupted compaction
		j.end = h.truncateMark - 1
		if err := j.f.Truncate(dataOffset + j.end); err != nil {
			return err
		}
	}
	if h.logLen > 0 {
		// A log shorter than logAt was truncated externally and needs no repair.
		writeIncomplete := h.logAt <= logSize && logSize < h.logAt+h.logLen
		if writeIncomplete {
			if err := cutLog(h.logAt); err != nil {
				return err
			}
		} else {
			h.pos = h.nextPos
		}
	}
	if h.pos < 0 || h.pos > j.end {
		h.pos = j.end // possible only after a power failure
	}
	return j.commit(h.pos)
}

// fill moves what the FIFO holds into the journal. It returns 0 when the FIFO
// is empty and nobody has it open for writing, EAGAIN when it is only empty.
func (j *journal) fill(fifo int) (int64, error) {
	off := dataOffset + j.end
	for {
		n, err := unix.Splice(fifo, nil, int(j.f.Fd()), &off, fillSize, unix.SPLICE_F_NONBLOCK|unix.SPLICE_F_MOVE)
		if err == unix.EINTR {
			continue
		}
		if n > 0 {
			j.end += n
		}
		return n, err
	}
}

// pending returns the number of bytes that are not yet in the log.
func (j *journal) pending() int64 { return j.end - j.head.pos }

// read returns what is not yet in the log, as far as buf holds it.
func (j *journal) read(buf []byte) ([]byte, error) {
	n := min(j.pending(), int64(len(buf)))
	m, err := j.f.ReadAt(buf[:n], dataOffset+j.head.pos)
	if int64(m) == n {
		err = nil
	}
	return buf[:m], err
}

// beginWrite records the next write to the log: size bytes at offset at, which consume used bytes of data.
func (j *journal) beginWrite(at, size, used int64) error {
	j.head = header{pos: j.head.pos, logAt: at, logLen: size, nextPos: j.head.pos + used}
	return j.writeHeader(j.head)
}

// finishWrite marks the pending write as complete, in memory only. On recovery, the log's size proves it.
func (j *journal) finishWrite() { j.head.pos = j.head.nextPos }

// commit makes pos final without regard to the log's size.
func (j *journal) commit(pos int64) error {
	j.head = header{pos: pos}
	return j.writeHeader(j.head)
}

// checkpoint stores pos before rotation, after which the log's size no longer proves the last write.
func (j *journal) checkpoint() error { return j.writeHeader(header{pos: j.head.pos}) }

// compact drops the consumed data once there are threshold bytes of it.
func (j *journal) compact(threshold int64) error {
	rest := j.pending()
	// The pending data moves to the start of the file. It must not overwrite itself, or a crash would lose it.
	if j.head.pos < threshold || rest > j.head.pos {
		return nil
	}
	buf := make([]byte, rest)
	if _, err := j.read(buf); err != nil {
		return err
	}
	if _, err := j.f.WriteAt(buf, dataOffset); err != nil {
		return err
	}
	j.head = header{truncateMark: rest + 1}
	if err := j.writeHeader(j.head); err != nil {
		return err
	}
	if err := j.f.Truncate(dataOffset + rest); err != nil {
		return err
	}
	j.end = rest
	return j.commit(0)
}

func (j *journal) writeHeader(h header) error {
	var b [40]byte
	for i, v := range []int64{h.pos, h.logAt, h.logLen, h.nextPos, h.truncateMark} {
		binary.LittleEndian.PutUint64(b[8*i:], uint64(v))
	}
	_, err := j.f.WriteAt(b[:], 0)
	return err
}

func (j *journal) close() error { return j.f.Close() }
