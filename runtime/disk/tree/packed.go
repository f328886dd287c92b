package tree

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"unique"
)

// pathChunk is the unit, in bytes, in which packed paths share their prefixes.
const pathChunk = 128

// PackedPath is a path whose memory does not grow with the depth of its directory. Equal paths have equal values.
type PackedPath struct {
	prefix unique.Handle[PackedPath] // whole chunks; zero for a short path
	rest   string
}

// PackPath packs any string without loss.
func PackPath(path string) PackedPath {
	if len(path) <= pathChunk {
		return PackedPath{rest: path}
	}
	var prefix unique.Handle[PackedPath]
	for ; len(path) > pathChunk; path = path[pathChunk:] {
		prefix = unique.Make(PackedPath{prefix, path[:pathChunk]}) // copies a chunk that is new
	}
	return PackedPath{prefix, strings.Clone(path)}
}

// String returns the path.
func (p PackedPath) String() string {
	chunks := append(make([]string, 0, 8), p.rest)
	for p.prefix != (unique.Handle[PackedPath]{}) {
		p = p.prefix.Value()
		chunks = append(chunks, p.rest)
	}
	slices.Reverse(chunks)
	return strings.Join(chunks, "")
}

// Packed is the form in which slices and maps hold an [Entry]. A hard link takes only a few bytes of a volume,
// but its path, target and attributes can take kilobytes each, so packed entries share those.
type Packed struct {
	Path, SameAs   PackedPath
	target         PackedPath
	attrs          unique.Handle[string] // zero if there are none
	mode, uid, gid uint32
	size, modified int64
	device         uint64
	stamp          Stamp
}

// Pack returns e in packed form.
func (e Entry) Pack() Packed {
	return Packed{
		Path: PackPath(e.Path), SameAs: PackPath(e.SameAs), target: PackPath(e.Target), attrs: packAttrs(e.Attrs),
		mode: e.Mode, uid: e.UID, gid: e.GID, size: e.Size, modified: e.Modified, device: e.Device, stamp: e.Stamp,
	}
}

// Unpack is the inverse of [Entry.Pack].
func (p Packed) Unpack() Entry {
	return Entry{
		Path: p.Path.String(), SameAs: p.SameAs.String(), Target: p.target.String(), Attrs: unpackAttrs(p.attrs),
		Mode: p.mode, UID: p.uid, GID: p.gid, Size: p.size, Modified: p.modified, Device: p.device, Stamp: p.stamp,
	}
}

// HasContent is [Entry.HasContent] without the cost of unpacking.
func (p Packed) HasContent() bool { return Entry{Mode: p.mode, SameAs: p.SameAs.rest}.HasContent() }

func packAttrs(attrs map[string]string) (packed unique.Handle[string]) {
	if len(attrs) == 0 {
		return packed
	}
	return unique.Make(encodeAttrs(attrs))
}

func unpackAttrs(packed unique.Handle[string]) map[string]string {
	if packed == (unique.Handle[string]{}) {
		return nil
	}
	return decodeAttrs(packed.Value())
}

// encodeAttrs encodes the sorted names and values, each after its length.
func encodeAttrs(attrs map[string]string) string {
	if len(attrs) == 0 {
		return ""
	}
	var encoded []byte
	for _, name := range slices.Sorted(maps.Keys(attrs)) {
		for _, s := range []string{name, attrs[name]} {
			encoded = append(binary.AppendUvarint(encoded, uint64(len(s))), s...)
		}
	}
	return string(encoded)
}

func decodeAttrs(text string) map[string]string {
	if text == "" {
		return nil
	}
	encoded := []byte(text)
	next := func() string {
		length, n := binary.Uvarint(encoded)
		s := encoded[n:][:length]
		encoded = encoded[n+len(s):]
		return string(s)
	}
	attrs := map[string]string{}
	for len(encoded) > 0 {
		name := next()
		attrs[name] = next()
	}
	return attrs
}
