package volumetar

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
)

// ErrTruncated is an archive without its end marker. archive/tar and GNU tar both accept one
// that ends between two entries.
var ErrTruncated = errors.New("the archive is truncated: create or transfer it again")

// maxPath is Linux's limit.
const maxPath = 4095

// Reader reads the entries of an archive.
type Reader struct {
	// Announced is the number from [Writer.Announce] once Next has been called, or 0.
	Announced int64

	source   io.Reader
	input    *recorder   // of source
	tar      *tar.Reader // of input
	warnings *Warnings
	started  bool   // Next has found an entry
	buffer   []byte // of Extract

	sparse     *sparseMap // nil unless the current entry has holes
	dataOffset int64      // where the current entry's data begins in input
}

// NewReader reads an uncompressed archive, and adds what it skips to warnings.
func NewReader(r io.Reader, warnings *Warnings) *Reader {
	input := &recorder{source: noEOF{r}}
	return &Reader{source: r, input: input, tar: tar.NewReader(input), warnings: warnings}
}

// noEOF leaves the end marker as the only cause of io.EOF in a [tar.Reader].
type noEOF struct{ io.Reader }

// Read implements [io.Reader].
func (r noEOF) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	if err != io.EOF {
		return n, err
	}
	if n == 0 {
		return 0, ErrTruncated
	}
	return n, nil
}

// Read reads the content of the current entry. Holes read as zeros.
func (r *Reader) Read(b []byte) (int, error) { return r.tar.Read(b) }

// Next returns the next entry. It returns io.EOF only after it has read the end marker, and
// the source to its end.
func (r *Reader) Next() (Entry, error) {
	for {
		h, err := r.nextHeader()
		switch {
		case err == io.EOF:
			return Entry{}, r.finish()
		case errors.Is(err, tar.ErrHeader):
			return Entry{}, fmt.Errorf("the archive is damaged, or is not a tar archive: %w", err)
		case err != nil:
			return Entry{}, err
		case h.Typeflag == tar.TypeXGlobalHeader, h.Typeflag == 'V': // a comment or a label
			r.Announced, _ = strconv.ParseInt(h.PAXRecords[filesRecord], 10, 64) // other programs do not write it
		case h.Typeflag == tar.TypeChar, h.Typeflag == tar.TypeBlock:
			r.warnings.Add(skippedDevices, fmt.Sprintf("%.200s", h.Name))
		default:
			r.started = true
			e, err := r.entryOf(h)
			if err != nil {
				err = fmt.Errorf("entry %.200q: %w", h.Name, err)
			}
			return e, err
		}
	}
}

// nextHeader advances to the next header, and sets r.sparse.
func (r *Reader) nextHeader() (*tar.Header, error) {
	if err := r.skipData(); err != nil {
		return nil, err
	}
	var headers bytes.Buffer
	earlierPadding := len(padding(r.input.offset))
	r.input.headers = &headers
	h, err := r.tar.Next()
	r.input.headers = nil
	if err != nil && !errors.Is(err, tar.ErrInsecurePath) { // entryOf has the better message
		return nil, err
	}
	if h.Typeflag == tar.TypeXGlobalHeader {
		return h, nil
	}
	r.dataOffset = r.input.offset
	r.sparse, err = sparseMapOf(h, headers.Bytes()[earlierPadding:])
	return h, err
}

// skipData discards the unread data of the current entry.
func (r *Reader) skipData() error {
	if r.sparse == nil {
		_, err := io.Copy(io.Discard, r.tar)
		return err
	}
	// Extract bypasses r.tar for a sparse file, so a new reader continues at the next header.
	stored := r.sparse.stored
	r.sparse, r.tar = nil, tar.NewReader(r.input)
	if _, err := io.CopyN(io.Discard, r.input, stored-(r.input.offset-r.dataOffset)); err != nil {
		return err
	}
	_, err := io.ReadFull(r.input, padding(stored))
	return err
}

// finish reads what follows the end marker. It returns io.EOF if the archive had entries and only zeros follow.
func (r *Reader) finish() error {
	if !r.started { // which is what tar writes when it cannot read its source
		return errors.New("the archive has no files: check the command that created it")
	}
	buffer := make([]byte, 32<<10)
	for {
		n, err := r.source.Read(buffer)
		if len(bytes.Trim(buffer[:n], "\x00")) > 0 {
			return errors.New("the archive has data after its end marker: join several archives with \"tar --concatenate\"")
		}
		if err != nil {
			return err
		}
	}
}

func (r *Reader) entryOf(h *tar.Header) (e Entry, err error) {
	if min(h.Uid, h.Gid) < 0 || int64(max(h.Uid, h.Gid)) >= math.MaxUint32 {
		return e, fmt.Errorf("the owner %d:%d is out of range", h.Uid, h.Gid)
	}
	e = Entry{Mode: uint32(h.Mode & 0o7777), UID: uint32(h.Uid), GID: uint32(h.Gid), Modified: h.ModTime}
	if e.Path, err = localPath(h.Name); err != nil {
		return e, fmt.Errorf("its name %w", err)
	}
	switch h.Typeflag {
	case tar.TypeReg, tar.TypeGNUSparse, tar.TypeCont:
		e.Type, e.Size = File, h.Size
	case tar.TypeDir:
		e.Type = Directory
	case tar.TypeSymlink:
		e.Type, e.Target = Symlink, h.Linkname
	case tar.TypeFifo:
		e.Type = FIFO
	case tar.TypeLink:
		e.Type = HardLink
		if e.Target, err = localPath(h.Linkname); err != nil {
			return e, fmt.Errorf("the target of its hard link %w", err)
		}
	default:
		return e, fmt.Errorf("the type %q is not supported: create an archive that is neither incremental nor multi-volume", h.Typeflag)
	}
	if e.Path == "." && e.Type != Directory {
		return e, errors.New("the root must be a directory")
	}
	e.Attrs = r.attrsOf(h, e.Path)
	return e, nil
}

// localPath cleans an entry's name, and rejects one that could leave the root.
func localPath(name string) (string, error) {
	switch {
	case path.IsAbs(name), slices.Contains(strings.Split(name, "/"), ".."):
		return "", errors.New(`is absolute or contains "..": create the archive with "tar -C DIRECTORY -c ."`)
	case name == "", len(name) > maxPath:
		return "", fmt.Errorf("must have 1 to %d bytes", maxPath)
	}
	return path.Clean(name), nil
}

func (r *Reader) attrsOf(h *tar.Header, file string) map[string]string {
	attrs := map[string]string{}
	for key, value := range h.PAXRecords {
		if name, ok := strings.CutPrefix(key, attrPrefix); ok && name != SELinuxLabel {
			attrs[unescapeAttr.Replace(name)] = value
		}
	}
	for key, name := range aclRecords {
		text := h.PAXRecords[key]
		if _, has := attrs[name]; has || text == "" {
			continue
		}
		if acl, ok := encodeACL(text); ok {
			attrs[name] = acl
		} else {
			r.warnings.Add(`ACLs without numeric IDs were dropped (create the archive with "tar --xattrs" instead of "--acls")`, file)
		}
	}
	return attrs
}
