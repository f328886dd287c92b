package volumetar

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strconv"
	"strings"
)

// ErrChanged is a file that was modified while it was read. Its entry is complete, and the
// [Writer] remains usable.
var ErrChanged = errors.New("it changed while it was read")

// Writer writes a PAX archive.
type Writer struct {
	out      io.Writer
	warnings *Warnings
	buffer   []byte
}

// NewWriter writes an archive to out, and adds what it skips to warnings.
func NewWriter(out io.Writer, warnings *Warnings) *Writer {
	return &Writer{out: out, warnings: warnings, buffer: make([]byte, 256<<10)}
}

var typeFlags = map[Type]byte{File: tar.TypeReg, Directory: tar.TypeDir, Symlink: tar.TypeSymlink, HardLink: tar.TypeLink, FIFO: tar.TypeFifo}

func headerOf(e Entry) *tar.Header {
	h := &tar.Header{
		Format: tar.FormatPAX, Typeflag: typeFlags[e.Type], Name: "./" + e.Path, Linkname: e.Target,
		Mode: int64(e.Mode), Uid: int(e.UID), Gid: int(e.GID), ModTime: e.Modified, PAXRecords: map[string]string{},
	}
	switch {
	case e.Path == ".":
		h.Name = "./"
	case e.Type == Directory:
		h.Name += "/"
	case e.Type == HardLink:
		h.Linkname = "./" + e.Target
	}
	for name, value := range e.Attrs {
		h.PAXRecords[attrPrefix+escapeAttr.Replace(name)] = value
	}
	return h
}

const filesRecord = "TROUPE.files"

// Announce starts the archive with the number of its files, so that an import that cannot fit fails early.
func (w *Writer) Announce(files int) error {
	out := tar.NewWriter(w.out)
	err := out.WriteHeader(&tar.Header{Typeflag: tar.TypeXGlobalHeader, PAXRecords: map[string]string{filesRecord: strconv.Itoa(files)}})
	return errors.Join(err, out.Flush())
}

// Add writes an entry of any type but File.
func (w *Writer) Add(e Entry) error {
	if e.Type == Device {
		w.warnings.Add(skippedDevices, e.Path)
		return nil
	}
	return tar.NewWriter(w.out).WriteHeader(headerOf(e))
}

// AddFile writes a File with the present size and content of f, without its holes.
func (w *Writer) AddFile(e Entry, f *os.File) error {
	before, err := f.Stat()
	if err != nil {
		return err
	}
	e.Size, e.Modified = before.Size(), before.ModTime()
	extents := extentsOf(f, e.Size, maxExtents)
	header, stored, err := encodeFileHeader(e, extents)
	if err != nil {
		return err
	}
	if _, err := w.out.Write(header); err != nil {
		return err
	}
	for _, x := range extents {
		if err := w.copyExtent(f, x); err != nil {
			return err
		}
	}
	if _, err := w.out.Write(padding(stored)); err != nil {
		return err
	}
	after, err := f.Stat()
	if err == nil && (after.Size() != e.Size || !after.ModTime().Equal(e.Modified)) {
		return ErrChanged
	}
	return err
}

func (w *Writer) copyExtent(f *os.File, x extent) error {
	for at := x.start; at < x.end; at += int64(len(w.buffer)) {
		part := w.buffer[:min(int64(len(w.buffer)), x.end-at)]
		n, err := f.ReadAt(part, at)
		if err != nil && err != io.EOF {
			return err
		}
		clear(part[n:]) // the file has shrunk, and the header cannot be changed
		if _, err := w.out.Write(part); err != nil {
			return err
		}
	}
	return nil
}

// Close writes the end marker. Do not call it after an error.
func (w *Writer) Close() error { return tar.NewWriter(w.out).Close() }

// padding returns the zeros that round size up to a whole tar block.
func padding(size int64) []byte { return make([]byte, -size&(blockSize-1)) }

// extent is a range of a file that is stored in the archive.
type extent struct{ start, end int64 }

// maxExtents keeps a sparse map below the 1 MiB that archive/tar reads.
const maxExtents = 20_000

// extentsOf returns the parts of f that are not holes. To stay within limit, it includes the
// smallest holes.
func extentsOf(f *os.File, size int64, limit int) (extents []extent) {
	gap := int64(0) // holes up to this size are stored as zeros
	for at := int64(0); at < size; {
		x, ok := nextData(f, at, size)
		if !ok {
			break
		}
		extents = appendExtent(extents, x, gap)
		at = x.end
		for len(extents) > limit {
			gap = max(2*gap, blockSize)
			merged := extents[:0] // merge in place
			for _, x := range extents {
				merged = appendExtent(merged, x, gap)
			}
			extents = merged
		}
	}
	return extents
}

// appendExtent appends x, or merges it into the last extent if at most gap bytes separate them.
func appendExtent(extents []extent, x extent, gap int64) []extent {
	if last := len(extents) - 1; last >= 0 && x.start-extents[last].end <= gap {
		extents[last].end = x.end
		return extents
	}
	return append(extents, x)
}

// archive/tar drops the records of sparse files, so they pass through it under another prefix
// of the same length.
const (
	sparsePrefix    = "GNU.sparse."
	disguisedPrefix = "GNU_sparse."
)

// encodeFileHeader returns all that precedes a file's data, and the size of that data. A file
// with holes gets GNU tar's sparse format 1.0.
func encodeFileHeader(e Entry, extents []extent) (header []byte, stored int64, err error) {
	h := headerOf(e)
	for _, x := range extents {
		stored += x.end - x.start
	}
	var sparseMap []byte
	if stored < e.Size {
		sparseMap = fmt.Appendf(nil, "%d\n", len(extents)+1)
		for _, x := range extents {
			sparseMap = fmt.Appendf(sparseMap, "%d\n%d\n", x.start, x.end-x.start)
		}
		sparseMap = fmt.Appendf(sparseMap, "%d\n0\n", e.Size) // GNU tar takes the size from the last extent
		sparseMap = append(sparseMap, padding(int64(len(sparseMap)))...)
		for key, value := range map[string]string{"major": "1", "minor": "0", "name": h.Name, "realsize": strconv.FormatInt(e.Size, 10)} {
			h.PAXRecords[disguisedPrefix+key] = value
		}
		// A reader without this format must not extract the map under the file's name. The name
		// needs no path record, which some readers would prefer to the real name.
		h.Name = fmt.Sprintf("./GNUSparseFile.0/%.80s", strings.Map(asciiOnly, path.Base(e.Path)))
	}
	h.Size = int64(len(sparseMap)) + stored
	var b bytes.Buffer
	if err := tar.NewWriter(&b).WriteHeader(h); err != nil {
		return nil, 0, err
	}
	if sparseMap != nil {
		revealSparseRecords(b.Bytes()[blockSize:]) // the PAX records follow one header block
	}
	return append(b.Bytes(), sparseMap...), stored, nil
}

func asciiOnly(c rune) rune {
	if c > '~' {
		return '_'
	}
	return c
}

// revealSparseRecords restores the prefix in place. Each record is "LENGTH KEY=VALUE\n", and
// archive/tar sorts them, which puts the disguised ones first.
func revealSparseRecords(records []byte) {
	for {
		length, key, _ := bytes.Cut(records, []byte(" "))
		n, err := strconv.Atoi(string(length))
		if err != nil || !bytes.HasPrefix(key, []byte(disguisedPrefix)) {
			return
		}
		copy(key, sparsePrefix)
		records = records[n:]
	}
}
