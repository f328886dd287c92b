// Package imagearchive reads the images in an archive from "docker save" or in OCI layout. It
// gives random access to layers, so that a push reads only those that it sends.
package imagearchive

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"github.com/troupe-sh/troupe/cmd/internal/spool"
)

const (
	maxFiles    = 20_000
	maxMetadata = 3 << 20 // bytes of a manifest, an index or a configuration
	maxLinks    = 8
)

var errFormat = errors.New(`not an image archive: create one with "docker save" or "podman save"; it may be compressed with gzip, bzip2, xz or zstd`)

// Archive is an open image archive.
type Archive struct {
	Images []Image

	content *io.SectionReader
	file    io.Closer
	files   map[string]*io.SectionReader
	links   map[string]string
}

// Open opens an archive file. A compressed archive or a pipe is copied to a temporary file.
func Open(name string) (*Archive, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	switch info, err := f.Stat(); {
	case err != nil: // read it as a stream
	case info.IsDir():
		f.Close()
		return nil, errors.New(`it is a directory, not an archive: build the image first, or pack an OCI layout with "tar -cf image.tar -C DIRECTORY ."`)
	case info.Mode().IsRegular():
		start := make([]byte, magicSize)
		if n, _ := f.ReadAt(start, 0); decompressorFor(start[:n]) == nil {
			return index(&Archive{content: io.NewSectionReader(f, 0, info.Size()), file: f})
		}
	}
	defer f.Close()
	return Read(f)
}

// Read copies an archive to a temporary file and opens that.
func Read(r io.Reader) (*Archive, error) {
	buffered := bufio.NewReader(r)
	start, _ := buffered.Peek(magicSize) // a read error is returned again below
	r = buffered
	if decompress := decompressorFor(start); decompress != nil {
		plain, err := decompress(r)
		if err != nil {
			return nil, damaged(err)
		}
		defer plain.Close()
		r = plain
	}
	f, err := spool.Create("troupe-image-")
	if err != nil {
		return nil, err
	}
	size, err := io.Copy(f, r)
	if err != nil {
		f.Close()
		if _, isFileError := errors.AsType[*os.PathError](err); isFileError { // such as a full disk
			return nil, err
		}
		return nil, damaged(err)
	}
	return index(&Archive{content: io.NewSectionReader(f, 0, size), file: f})
}

// Close closes the archive and removes its temporary file.
func (a *Archive) Close() error { return a.file.Close() }

func damaged(err error) error {
	return fmt.Errorf("the archive is truncated or damaged; save the image again: %w", err)
}

// magicSize is the length of the longest signature in decompressorFor.
const magicSize = 6

// decompressorFor returns nil if start is not the beginning of a known compressed format.
func decompressorFor(start []byte) func(io.Reader) (io.ReadCloser, error) {
	has := func(magic string) bool { return bytes.HasPrefix(start, []byte(magic)) }
	switch {
	case has("\x1f\x8b\x08"):
		return func(r io.Reader) (io.ReadCloser, error) { return gzip.NewReader(r) }
	case has("BZh"):
		return func(r io.Reader) (io.ReadCloser, error) { return io.NopCloser(bzip2.NewReader(r)), nil }
	case has("\xfd7zXZ\x00"):
		return func(r io.Reader) (io.ReadCloser, error) {
			x, err := xz.NewReader(r)
			return io.NopCloser(x), err
		}
	case has("\x28\xb5\x2f\xfd"), has("\x50\x2a\x4d\x18"): // pzstd starts with a skippable frame
		return func(r io.Reader) (io.ReadCloser, error) {
			z, err := zstd.NewReader(r)
			if err != nil {
				return nil, err
			}
			return z.IOReadCloser(), nil
		}
	}
	return nil
}

// index locates the files and the images of a, and closes a if that fails.
func index(a *Archive) (*Archive, error) {
	err := a.locateFiles()
	if err == nil {
		a.Images, err = a.readImages()
	}
	if err != nil {
		a.Close()
		return nil, err
	}
	return a, nil
}

// locateFiles records the position of each file in the tar archive, and the target of each link.
func (a *Archive) locateFiles() error {
	a.files, a.links = map[string]*io.SectionReader{}, map[string]string{}
	r := tar.NewReader(a.content) // it seeks past the content of files
	for n := 0; ; n++ {
		h, err := r.Next()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil && n == 0:
			return errFormat
		case err != nil:
			return damaged(err)
		case n == maxFiles:
			return fmt.Errorf("the archive exceeds the limit of %d files", maxFiles)
		}
		switch name := path.Clean(h.Name); h.Typeflag {
		case tar.TypeReg:
			offset, err := a.content.Seek(0, io.SeekCurrent)
			if err != nil {
				return err
			}
			a.files[name] = io.NewSectionReader(a.content, offset, h.Size)
		case tar.TypeSymlink:
			a.links[name] = path.Join(path.Dir(name), h.Linkname)
		case tar.TypeLink:
			a.links[name] = path.Clean(h.Linkname)
		}
	}
}

// find returns nil if the archive has no file of that name.
func (a *Archive) find(name string) *io.SectionReader {
	name = path.Clean(name)
	for range maxLinks {
		if target, ok := a.links[name]; ok {
			name = target
		}
	}
	return a.files[name]
}

func (a *Archive) require(name string) (*io.SectionReader, error) {
	if f := a.find(name); f != nil {
		return f, nil
	}
	return nil, damaged(fmt.Errorf("%.100q is missing", name))
}

func (a *Archive) readMetadata(name string) ([]byte, error) {
	f, err := a.require(name)
	if err != nil {
		return nil, err
	}
	if f.Size() > maxMetadata {
		return nil, fmt.Errorf("%.100q has %d bytes, which exceeds the limit of %d", name, f.Size(), maxMetadata)
	}
	return io.ReadAll(io.NewSectionReader(f, 0, f.Size()))
}
