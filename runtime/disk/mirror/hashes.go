package mirror

import (
	"bufio"
	"encoding/binary"
	"io"
	"maps"
	"slices"

	"github.com/zeebo/xxh3"

	"github.com/troupe-sh/troupe/runtime/disk/spill"
	"github.com/troupe-sh/troupe/runtime/disk/tree"
)

// hashLog holds the hashes of files' blocks. Those of one file are adjacent and sorted by offset. Holes have none.
type hashLog struct {
	space *spill.Space
	log   *spill.Log
}

// span is the part of a hashLog that belongs to one file.
type span struct{ start, length int64 }

// hashBytes is the encoded size of a block's offset and hash.
const hashBytes = 3 * 8

func newHashLog(scratch tree.Scratch) *hashLog {
	space := scratch.Space()
	return &hashLog{space, space.NewLog()}
}

// add appends a hash to blocks, which is either empty or the last span in h.
func (h *hashLog) add(blocks *span, offset int64, sum xxh3.Uint128) {
	if blocks.length == 0 {
		blocks.start = h.log.Len()
	}
	encoded := make([]byte, 0, hashBytes)
	for _, n := range []uint64{uint64(offset), sum.Hi, sum.Lo} {
		encoded = binary.LittleEndian.AppendUint64(encoded, n)
	}
	h.log.Append(encoded)
	blocks.length += hashBytes
}

// adopt returns a span in h with the same hashes as blocks in from.
func (h *hashLog) adopt(from *hashLog, blocks span) (adopted span) {
	if from == h {
		return blocks
	}
	for c := from.read(blocks); c.valid; c.advance() {
		h.add(&adopted, c.offset, c.sum)
	}
	return adopted
}

// byOffset returns blocks in the form of the wire protocol.
func (h *hashLog) byOffset(blocks span) map[int64]xxh3.Uint128 {
	sums := make(map[int64]xxh3.Uint128, blocks.length/hashBytes)
	for c := h.read(blocks); c.valid; c.advance() {
		sums[c.offset] = c.sum
	}
	return sums
}

// addAll is the inverse of [hashLog.byOffset].
func (h *hashLog) addAll(sums map[int64]xxh3.Uint128) (blocks span) {
	for _, offset := range slices.Sorted(maps.Keys(sums)) {
		h.add(&blocks, offset, sums[offset])
	}
	return blocks
}

// hashCursor is a position in a span.
type hashCursor struct {
	valid  bool // false at the end, and after a read error
	offset int64
	sum    xxh3.Uint128

	rest    *bufio.Reader
	encoded [hashBytes]byte
}

func (h *hashLog) read(blocks span) *hashCursor {
	c := &hashCursor{rest: h.log.Reader(blocks.start, blocks.start+blocks.length)}
	c.advance()
	return c
}

func (c *hashCursor) advance() {
	_, err := io.ReadFull(c.rest, c.encoded[:])
	field := func(i int) uint64 { return binary.LittleEndian.Uint64(c.encoded[8*i:]) }
	c.valid = err == nil
	c.offset, c.sum = int64(field(0)), xxh3.Uint128{Hi: field(1), Lo: field(2)}
}
