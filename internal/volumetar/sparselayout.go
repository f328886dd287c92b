package volumetar

import (
	"archive/tar"
	"reflect"
)

// sparseLayout describes an entry with holes.
type sparseLayout struct {
	holes  []extent // in order; the last one ends the file, and can be empty
	stored int64    // the bytes of data in the archive
}

func (l sparseLayout) holeBytes() (n int64) {
	for _, hole := range l.holes {
		n += hole.end - hole.start
	}
	return n
}

// sparseLayoutOf returns the layout of r's current entry, which must be unread, if it is sparse.
//
// archive/tar parses and validates four formats of sparse maps, but does not export the result (golang/go#22735).
// Reading its fields avoids a second parser that could disagree with it. If a release of Go renames them, holes are
// read as zeros, and TestExtractSkipsHoles fails.
func sparseLayoutOf(r *tar.Reader) (l sparseLayout, isSparse bool) {
	entry := fieldOf(reflect.ValueOf(r), "curr")
	holes, stored := fieldOf(entry, "sp"), fieldOf(fieldOf(entry, "fr"), "nb")
	if holes.Kind() != reflect.Slice || !stored.CanInt() {
		return l, false
	}
	l.stored = stored.Int()
	for i := range holes.Len() {
		offset, length := fieldOf(holes.Index(i), "Offset"), fieldOf(holes.Index(i), "Length")
		if !offset.CanInt() || !length.CanInt() {
			return l, false
		}
		l.holes = append(l.holes, extent{offset.Int(), offset.Int() + length.Int()})
	}
	return l, true
}

// fieldOf returns a field of the struct that v is or refers to, or the zero Value.
func fieldOf(v reflect.Value, name string) reflect.Value {
	for v.Kind() == reflect.Interface || v.Kind() == reflect.Pointer {
		v = v.Elem()
	}
	if v.Kind() != reflect.Struct {
		return reflect.Value{}
	}
	return v.FieldByName(name)
}
