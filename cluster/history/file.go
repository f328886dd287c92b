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

// file is one file of the change history; see "Format" in doc.go.
type file struct {
	number uint64
	path   string
	size   int64 // readers stop at this offset
	// The file covers the versions in (after, upTo]. since and until are their times in Unix milliseconds.
	after, upTo  uint64 // upTo is 0 if no block is readable
	since, until int64
	earliest     int64     // no change is dated earlier; below since if the clock was set back
	written      time.Time // the start of its retention period

	usage    map[string]int64 // the approximate bytes of each namespace; nil until the file is measured
	damaged  bool             // found when it was measured
	replaced *replacedFiles   // set in a view
}

func (f *file) beginWith(head *messages.HistoryHead) {
	f.after = head.After
	f.since = head.Since
	f.earliest = min(head.Since, head.Until)
}

const nameFormat = "%08d.history"

// errDamaged is wrapped by all errors about a file's content.
var errDamaged = errors.New("damaged")

// errTruncated reports an incomplete block, as a crash during a write leaves.
var errTruncated = fmt.Errorf("%w: truncated", errDamaged)

// scanDir returns the readable and the unreadable files in dir, oldest first, and the highest file number.
func scanDir(dir string, log *slog.Logger) (files, unreadable []*file, number uint64, err error) {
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
	slices.SortFunc(files, func(a, b *file) int { return int(int64(a.number - b.number)) }) // ascending
	if n := len(files); n > 0 {
		number = files[n-1].number
	}
	newest := true // among the files with a block; recording resumes at its end
	for _, f := range slices.Backward(files) {
		err := f.readBounds(newest)
		if newest && errors.Is(err, errTruncated) {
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
				unreadable = append([]*file{f}, unreadable...)
			}
		}
		newest = newest && f.upTo == 0
	}
	files = slices.DeleteFunc(files, func(f *file) bool { return f.upTo == 0 })
	// Only the first block of each older file was read. Such a file ends when the next one begins.
	for i := 1; i < len(files); i++ {
		files[i-1].until = max(files[i-1].until, files[i].since)
	}
	return files, unreadable, number, nil
}

// empty reports whether the file has at most its header line.
func (f *file) empty() bool {
	info, err := os.Stat(f.path)
	return err == nil && info.Size() <= int64(len(magic))
}

// readBounds sets the file's range of versions and times. Unless all is set, it reads only the first block's
// head.
func (f *file) readBounds(all bool) error {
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
	b := blockReader{r: r, fileEnd: info.Size()}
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
		f.upTo = head.UpTo
		f.until = head.Until
		f.size = b.blockEnd
		if !all {
			f.size = info.Size()
			return nil
		}
	}
}

func (f *file) open() (openFile, error) {
	r, err := f.replaced.open(f.path)
	if err != nil {
		return r, err
	}
	line := make([]byte, len(magic))
	if _, err := r.ReadAt(line, 0); err != nil || string(line) != magic {
		r.Close()
		return r, fmt.Errorf("%w: header is %q, expected %q: truncated, or written by a newer agent", errDamaged, line, magic)
	}
	return r, nil
}

// blockReader reads a file's blocks in order.
type blockReader struct {
	r            io.ReaderAt
	blockEnd     int64 // the end offset of the current block; 0 before the first
	fileEnd      int64
	bodyStart    int64 // the offset of the current block's body
	bodyChecksum uint32
	buf          []byte
}

// next advances to the next block and returns its head, or io.EOF.
func (b *blockReader) next() (*messages.HistoryHead, error) {
	b.blockEnd = max(b.blockEnd, int64(len(magic)))
	if b.blockEnd == b.fileEnd {
		return nil, io.EOF
	}
	var prefix [prefixSize]byte // head size, body size, checksum of the sizes and the head, checksum of the body; 4 bytes each
	if b.blockEnd+prefixSize > b.fileEnd {
		return nil, errTruncated
	}
	if _, err := b.r.ReadAt(prefix[:], b.blockEnd); err != nil {
		return nil, err
	}
	headSize := int64(binary.LittleEndian.Uint32(prefix[:]))
	bodySize := int64(binary.LittleEndian.Uint32(prefix[4:]))
	if b.blockEnd+prefixSize+headSize+bodySize > b.fileEnd {
		return nil, errTruncated
	}
	b.buf = slices.Grow(b.buf[:0], int(headSize))[:headSize]
	if _, err := b.r.ReadAt(b.buf, b.blockEnd+prefixSize); err != nil {
		return nil, err
	}
	sizesChecksum := crc32.Checksum(prefix[:8], castagnoli)
	if crc32.Update(sizesChecksum, castagnoli, b.buf) != binary.LittleEndian.Uint32(prefix[8:]) {
		return nil, fmt.Errorf("%w: checksum mismatch", errDamaged)
	}
	head := &messages.HistoryHead{}
	if err := proto.Unmarshal(b.buf, head); err != nil {
		return nil, fmt.Errorf("%w: %w", errDamaged, err)
	}
	b.bodyStart = b.blockEnd + prefixSize + headSize
	b.bodyChecksum = binary.LittleEndian.Uint32(prefix[12:])
	b.blockEnd = b.bodyStart + bodySize
	return head, nil
}

// read decodes the body of the current block.
func (b *blockReader) read() (*messages.HistoryBlock, error) {
	packed := make([]byte, b.blockEnd-b.bodyStart)
	if _, err := b.r.ReadAt(packed, b.bodyStart); err != nil {
		return nil, err
	}
	if crc32.Checksum(packed, castagnoli) != b.bodyChecksum {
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
	for _, r := range block.Records {
		if int(r.Key) >= len(block.Keys) || int(r.Author) > len(block.Authors) {
			return nil, fmt.Errorf("%w: a change has an invalid key or author index", errDamaged)
		}
	}
	return block, nil
}

// maxBodySize is far above the largest valid block: a full block plus two objects of the maximum size.
const maxBodySize = 64 << 20

var decoders = sync.Pool{New: func() any {
	z, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxMemory(maxBodySize))
	if err != nil {
		panic(err) // the options are constants
	}
	return z
}}
