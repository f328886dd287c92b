package volumetar

import (
	"archive/tar"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
)

// archive/tar validates a sparse file's map, but does not export it (golang/go#22735), and produces every zero of the
// holes. So the map is read again from the headers that archive/tar has accepted.

// Offsets and lengths in a header block.
const (
	sizeOffset = 124
	typeOffset = 156
	numberLen  = 12

	// The old GNU format has 4 extents in the header, and 21 in each further block.
	gnuMapOffset       = 386
	gnuExtentLen       = 2 * numberLen
	gnuHeaderMapLen    = 4 * gnuExtentLen
	gnuExtensionMapLen = 21 * gnuExtentLen
)

// maxHeaders bounds the headers of one entry. archive/tar allows 1 MiB for each of four kinds.
const maxHeaders = 5 << 20

var errSparseMap = errors.New("the archive is damaged: the file's sparse map does not match its data")

// recorder counts the bytes that are read, and copies them to headers unless that is nil.
type recorder struct {
	source  io.Reader
	offset  int64
	headers *bytes.Buffer
}

// Read implements [io.Reader].
func (r *recorder) Read(b []byte) (int, error) {
	n, err := r.source.Read(b)
	r.offset += int64(n)
	if r.headers != nil {
		if r.headers.Len() > maxHeaders {
			return 0, tar.ErrHeader
		}
		r.headers.Write(b[:n])
	}
	return n, err
}

// sparseMap describes an entry with holes.
type sparseMap struct {
	extents []extent
	stored  int64 // the sum of their lengths
}

// sparseMapOf returns nil if h is not sparse. blocks is all that archive/tar has read for h.
func sparseMapOf(h *tar.Header, blocks []byte) (*sparseMap, error) {
	header, rest := mainHeader(blocks)
	var numbers []int64 // the offset and length of each extent
	m := &sparseMap{stored: headerNumber(header[sizeOffset:])}
	if size := h.PAXRecords["size"]; size != "" {
		m.stored = decimals(size)[0]
	}
	switch paxMap := h.PAXRecords[sparsePrefix+"map"]; {
	case h.Typeflag == tar.TypeGNUSparse:
		numbers = gnuNumbers(header[gnuMapOffset:][:gnuHeaderMapLen])
		for block := range slices.Chunk(rest, blockSize) {
			numbers = append(numbers, gnuNumbers(block[:gnuExtensionMapLen])...)
		}
	case len(rest) > 0: // format 1.0: the data begins with the count of extents and their numbers, one on each line
		lines := decimals(strings.Split(string(rest), "\n")...)
		numbers = lines[1:][:2*lines[0]]
		m.stored -= int64(len(rest))
	case paxMap != "": // formats 0.0 and 0.1
		numbers = decimals(strings.Split(paxMap, ",")...)
	case h.Size == m.stored:
		return nil, nil
	}
	var end, total int64
	for ; len(numbers) >= 2; numbers = numbers[2:] {
		offset, length := numbers[0], numbers[1]
		if offset < end || length < 0 || length > h.Size-offset {
			return nil, errSparseMap
		}
		end = offset + length
		total += length
		m.extents = append(m.extents, extent{offset, end})
	}
	if total != m.stored {
		return nil, errSparseMap
	}
	return m, nil
}

// mainHeader skips PAX records and long names, and returns an entry's own header and the blocks after it.
func mainHeader(blocks []byte) (header, rest []byte) {
	for {
		header, rest = blocks[:blockSize], blocks[blockSize:]
		switch header[typeOffset] {
		case tar.TypeXHeader, tar.TypeGNULongName, tar.TypeGNULongLink:
			size := headerNumber(header[sizeOffset:])
			blocks = rest[int(size)+len(padding(size)):]
		default:
			return header, rest
		}
	}
}

func gnuNumbers(fields []byte) (numbers []int64) {
	for field := range slices.Chunk(fields, gnuExtentLen) {
		if field[0] == 0 {
			break
		}
		numbers = append(numbers, headerNumber(field), headerNumber(field[numberLen:]))
	}
	return numbers
}

// headerNumber decodes the number at the start of b. It is octal text, or binary if its first bit is set.
func headerNumber(b []byte) int64 {
	if b[0]&0x80 != 0 {
		return int64(binary.BigEndian.Uint64(b[numberLen-8:]))
	}
	digits, _, _ := strings.Cut(strings.Trim(string(b[:numberLen]), " \x00"), "\x00")
	n, _ := strconv.ParseInt(digits, 8, 64) // archive/tar has checked it
	return n
}

func decimals(texts ...string) (numbers []int64) {
	for _, text := range texts {
		n, _ := strconv.ParseInt(text, 10, 64) // archive/tar has checked it
		numbers = append(numbers, n)
	}
	return numbers
}
