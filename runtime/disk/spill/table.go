package spill

import (
	"encoding/binary"
	"hash/maphash"
	"io"
	"slices"
	"strings"
)

const (
	// buckets bounds a table's memory to about 5 MiB. A lookup reads the records of one bucket.
	buckets = 200_000

	// Texts share their prefixes in chunks. A very long text has larger chunks, so that it has at most maxChunks.
	chunkBytes = 256
	maxChunks  = 32
)

// Table is a hash table that maps keys to numbers, and stores each distinct text once.
type Table struct {
	records *Log
	newest  map[uint32]Ref // by bucket
	seeds   [2]maphash.Seed
	buffer  [headerBytes + binary.MaxVarintLen64 + chunkBytes]byte // holds most records whole
}

// Ref is the position of a record in a Table, counted from 1. The zero value refers to the empty text.
type Ref int64

// A record starts with four little-endian numbers: the previous record in its bucket, the two halves of its key's
// digest, and the length of the value that follows.
const headerBytes = 4 * 8

type record struct {
	previous Ref
	digest   digest
	length   int
}

// digest stands for a key. Its seeds are random, so a pod cannot craft collisions.
type digest [2]uint64

func (d digest) bucket() uint32 { return uint32(d[0] % buckets) }

// notText is the prefix of the keys that are not chunks of a text.
const notText Ref = -1

// NewTable returns an empty Table.
func (s *Space) NewTable() *Table {
	return &Table{records: s.NewLog(), newest: map[uint32]Ref{}, seeds: [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}}
}

// Put maps key to numbers, which can be empty.
func (t *Table) Put(key string, numbers ...int64) {
	var value []byte
	for _, n := range numbers {
		value = binary.AppendVarint(value, n)
	}
	t.add(t.digest(notText, key), value)
}

// Get returns the numbers of the last Put of key.
func (t *Table) Get(key string) (numbers []int64, found bool) {
	ref := t.find(t.digest(notText, key))
	if ref == 0 {
		return nil, false
	}
	value, found := t.value(ref)
	for len(value) > 0 {
		n, width := binary.Varint(value)
		numbers, value = append(numbers, n), value[width:]
	}
	return numbers, found
}

// Has reports whether key was put.
func (t *Table) Has(key string) bool { return t.find(t.digest(notText, key)) != 0 }

// Intern stores text unless the table has it. A path's space does not grow with the depth of its directory.
func (t *Table) Intern(text string) (ref Ref) {
	for size := max(chunkBytes, len(text)/maxChunks+1); text != ""; {
		prefix, chunk := ref, text[:min(size, len(text))]
		text = text[len(chunk):]
		d := t.digest(prefix, chunk)
		if ref = t.find(d); ref == 0 {
			ref = t.add(d, append(binary.AppendVarint(nil, int64(prefix)), chunk...))
		}
	}
	return ref
}

// Text is the inverse of [Table.Intern]. It returns "" after a read error.
func (t *Table) Text(ref Ref) string {
	var chunks []string
	for ref != 0 {
		value, ok := t.value(ref)
		if !ok {
			return ""
		}
		prefix, width := binary.Varint(value)
		ref, chunks = Ref(prefix), append(chunks, string(value[width:]))
	}
	slices.Reverse(chunks)
	return strings.Join(chunks, "")
}

// Seal frees the table's index. Only [Table.Text] can be called afterwards.
func (t *Table) Seal() { t.newest = nil }

func (t *Table) digest(prefix Ref, text string) digest {
	key := struct {
		prefix Ref
		text   string
	}{prefix, text}
	return digest{maphash.Comparable(t.seeds[0], key), maphash.Comparable(t.seeds[1], key)}
}

func (t *Table) add(d digest, value []byte) Ref {
	ref := Ref(t.records.Len() + 1)
	header := t.buffer[:0]
	for _, n := range []uint64{uint64(t.newest[d.bucket()]), d[0], d[1], uint64(len(value))} {
		header = binary.LittleEndian.AppendUint64(header, n)
	}
	t.records.Append(header)
	t.records.Append(value)
	t.newest[d.bucket()] = ref
	return ref
}

// find returns the newest record of d, or 0.
func (t *Table) find(d digest) Ref {
	for ref := t.newest[d.bucket()]; ref != 0; {
		r, _ := t.read(ref) // zero after an error, which ends the loop
		if r.digest == d {
			return ref
		}
		ref = r.previous
	}
	return 0
}

// read fills t.buffer from the start of a record.
func (t *Table) read(ref Ref) (r record, ok bool) {
	if _, err := t.records.ReadAt(t.buffer[:], int64(ref-1)); err != nil && err != io.EOF {
		return r, false
	}
	field := func(i int) uint64 { return binary.LittleEndian.Uint64(t.buffer[8*i:]) }
	return record{Ref(field(0)), digest{field(1), field(2)}, int(field(3))}, true
}

// value returns a record's value, which is valid until the next use of t.
func (t *Table) value(ref Ref) (value []byte, ok bool) {
	r, ok := t.read(ref)
	if headerBytes+r.length <= len(t.buffer) {
		return t.buffer[headerBytes:][:r.length], ok
	}
	value = make([]byte, r.length)
	if _, err := t.records.ReadAt(value, int64(ref-1)+headerBytes); err != nil {
		return nil, false
	}
	return value, true
}
