package history

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"

	"github.com/troupe-sh/troupe/messages"
)

// file is one file of the history.
type file struct {
	number uint64
	path   string
	size   int64 // as far as it can be read, and may be
	// From which change on it tells, and up to which, with their times in Unix
	// milliseconds.
	after, upTo  uint64
	since, until int64
	earliest     int64     // no change is dated earlier; below since if the file begins with a step back
	written      time.Time // from when its age counts
}

func (f *file) beginWith(head *messages.HistoryHead) {
	f.after, f.since, f.earliest = head.After, head.Since, min(head.Since, head.Until)
}

const nameFormat = "%08d.history"

// errDamaged is all that is wrong with a file.
var errDamaged = errors.New("damaged")

// errCutOff is what a crash makes of the block that is being written.
var errCutOff = fmt.Errorf("%w: truncated", errDamaged)

// find returns the files of a directory that can be read, and those that cannot, the
// oldest first, and the highest number that one has.
func find(dir string, log *slog.Logger) (files, unread []*file, number uint64, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, nil, 0, fmt.Errorf("history: %w", err)
	}
	for _, e := range entries {
		f := &file{path: filepath.Join(dir, e.Name())}
		if _, err := fmt.Sscanf(e.Name(), nameFormat, &f.number); err == nil && e.Name() == fmt.Sprintf(nameFormat, f.number) {
			files = append(files, f)
		}
	}
	slices.SortFunc(files, func(a, b *file) int { return int(int64(a.number - b.number)) })
	if n := len(files); n > 0 {
		number = files[n-1].number
	}
	newest := true // of those with a block: the history goes on where it ends
	for _, f := range slices.Backward(files) {
		err := f.look(newest)
		if newest && errors.Is(err, errCutOff) {
			log.Info("history: truncated an incomplete block", "file", f.path, "offset", f.size)
			err = os.Truncate(f.path, f.size)
		}
		switch {
		case f.upTo > 0 && err != nil:
			log.Warn("history: the rest of a file is unreadable; the history will show a gap",
				"file", f.path, "offset", f.size, "error", err)
		case f.upTo == 0 && f.empty():
			if err := os.Remove(f.path); err != nil {
				log.Warn("history: cannot remove an empty file", "error", err)
			}
		case f.upTo == 0: // it may be a newer agent's, or be readable at the next start
			log.Warn("history: skipping an unreadable file; it is kept until its retention period ends", "file", f.path, "error", err)
			if info, err := os.Stat(f.path); err == nil {
				f.size = info.Size()
				unread = append([]*file{f}, unread...)
			}
		}
		newest = newest && f.upTo == 0
	}
	files = slices.DeleteFunc(files, func(f *file) bool { return f.upTo == 0 })
	for i := 1; i < len(files); i++ {
		files[i-1].until = max(files[i-1].until, files[i].since)
	}
	return files, unread, number, nil
}

// empty tells whether a file has no more than its first line.
func (f *file) empty() bool {
	info, err := os.Stat(f.path)
	return err == nil && info.Size() <= int64(len(magic))
}

// look reads where the file begins and ends. Unless all is set, it reads only the first block's head.
func (f *file) look(all bool) error {
	r, err := f.open()
	if err != nil {
		return err
	}
	defer r.Close()
	info, err := r.Stat()
	if err != nil {
		return err
	}
	f.size = int64(len(magic))
	b := blocks{r: r, end: info.Size()}
	for {
		head, err := b.next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if f.upTo == 0 {
			f.beginWith(head)
		}
		f.upTo, f.until, f.size = head.UpTo, head.Until, b.at
		if !all {
			f.size = info.Size()
			return nil
		}
	}
}

func (f *file) open() (*os.File, error) {
	r, err := os.Open(f.path)
	if err != nil {
		return nil, err
	}
	line := make([]byte, len(magic))
	if _, err := io.ReadFull(r, line); err != nil || string(line) != magic {
		r.Close()
		return nil, fmt.Errorf("%w: header is %q, expected %q: truncated, or written by a newer agent", errDamaged, line, magic)
	}
	return r, nil
}

// blocks reads a file's blocks one after another.
type blocks struct {
	r    *os.File
	at   int64 // behind the block that was read last; 0: none
	end  int64
	body int64 // of that block, where it begins
	sum  uint32
	buf  []byte
}

// next returns the head of the next block; io.EOF: there is none.
func (b *blocks) next() (*messages.HistoryHead, error) {
	b.at = max(b.at, int64(len(magic)))
	if b.at == b.end {
		return nil, io.EOF
	}
	var prefix [prefixSize]byte
	if b.at+prefixSize > b.end {
		return nil, errCutOff
	}
	if _, err := b.r.ReadAt(prefix[:], b.at); err != nil {
		return nil, err
	}
	headSize, bodySize := int64(binary.LittleEndian.Uint32(prefix[:])), int64(binary.LittleEndian.Uint32(prefix[4:]))
	if b.at+prefixSize+headSize+bodySize > b.end {
		return nil, errCutOff
	}
	b.buf = slices.Grow(b.buf[:0], int(headSize))[:headSize]
	if _, err := b.r.ReadAt(b.buf, b.at+prefixSize); err != nil {
		return nil, err
	}
	if crc32.Update(crc32.Checksum(prefix[:8], castagnoli), castagnoli, b.buf) != binary.LittleEndian.Uint32(prefix[8:]) {
		return nil, fmt.Errorf("%w: checksum mismatch", errDamaged)
	}
	head := &messages.HistoryHead{}
	if err := proto.Unmarshal(b.buf, head); err != nil {
		return nil, fmt.Errorf("%w: %w", errDamaged, err)
	}
	b.body, b.sum = b.at+prefixSize+headSize, binary.LittleEndian.Uint32(prefix[12:])
	b.at = b.body + bodySize
	return head, nil
}

// read returns the block whose head was read last.
func (b *blocks) read() (*messages.HistoryBlock, error) {
	packed := make([]byte, b.at-b.body)
	if _, err := b.r.ReadAt(packed, b.body); err != nil {
		return nil, err
	}
	if crc32.Checksum(packed, castagnoli) != b.sum {
		return nil, fmt.Errorf("%w: checksum mismatch", errDamaged)
	}
	z := decoders.Get().(*zstd.Decoder)
	defer decoders.Put(z)
	body, err := z.DecodeAll(packed, nil)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errDamaged, err)
	}
	block := &messages.HistoryBlock{}
	if err := proto.Unmarshal(body, block); err != nil {
		return nil, fmt.Errorf("%w: %w", errDamaged, err)
	}
	return block, nil
}

// bodyMost is far above what a block may have: two objects of the largest size, and
// what else fits.
const bodyMost = 64 << 20

var decoders = sync.Pool{New: func() any {
	z, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxMemory(bodyMost))
	if err != nil {
		panic(err) // the options are constants
	}
	return z
}}
