package ctrd

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"github.com/troupe-sh/troupe/runtime/container"
)

// dockerArchive (archive_test.go) is a small, valid "docker save" archive. The byte strings in these tests start with
// the magic numbers of their formats.

// compress compresses data with the given writer.
func compress(t testing.TB, data []byte, by func(io.Writer) (io.WriteCloser, error)) []byte {
	t.Helper()
	var b bytes.Buffer
	w, err := by(&b)
	if err == nil {
		_, err = w.Write(data)
	}
	if err == nil {
		err = w.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func intoXZ(w io.Writer) (io.WriteCloser, error)   { return xz.NewWriter(w) }
func intoZstd(w io.Writer) (io.WriteCloser, error) { return zstd.NewWriter(w) }
func intoGzip(w io.Writer) (io.WriteCloser, error) { return gzip.NewWriter(w), nil }

func TestCompressedArchivesAreRead(t *testing.T) {
	text := []byte(strings.Repeat("what was packed\n", 1000))
	// Go has no writer for it: python3 -c 'import bz2; bz2.compress(b"what was packed\n"*1000)'
	bzipped, err := base64.StdEncoding.DecodeString("QlpoOTFBWSZTWcNCEIwAHz/RgAAQQAAuSEyAIACQIGgaAmqoAbU5qQfVINVINVIMqQaqQe1INVIMqQc1IMqQZUg6qkG1SDKkH4u5IpwoSGGhCEYA")
	if err != nil {
		t.Fatal(err)
	}
	for name, data := range map[string][]byte{
		"not at all": text,
		"with gzip":  compress(t, text, intoGzip),
		"with bzip2": bzipped,
		"with xz":    compress(t, text, intoXZ),
		"with zstd":  compress(t, text, intoZstd),
		// pzstd writes a skippable frame before the data.
		"with pzstd": append([]byte("\x50\x2a\x4d\x18\x04\x00\x00\x00size"), compress(t, text, intoZstd)...),
	} {
		r, err := decompress(bytes.NewReader(data))
		if err != nil {
			t.Errorf("compressed %s: %v", name, err)
			continue
		}
		if got, err := io.ReadAll(r); !bytes.Equal(got, text) || err != nil {
			t.Errorf("compressed %s: %d bytes, %v", name, len(got), err)
		}
		if err := r.Close(); err != nil {
			t.Errorf("compressed %s: %v", name, err)
		}
	}
	if err := importArchive(t, localStore(t), compress(t, dockerArchive(t), intoXZ)); err != nil {
		t.Errorf("import a docker save archive compressed with xz: %v", err)
	}
}

// Decompression errors are ErrInvalid and name the format.
func TestDecompressionErrorsNameTheFormat(t *testing.T) {
	valid := compress(t, dockerArchive(t), intoXZ)
	// Make the first block's header ask for a 256 MB dictionary. The limit is windowMax (128 MiB).
	largeDictionary := bytes.Clone(valid)
	header := largeDictionary[12:]
	header[4] = 32
	size := (int(header[0]) + 1) * 4
	binary.LittleEndian.PutUint32(header[size-4:], crc32.ChecksumIEEE(header[:size-4]))
	for want, data := range map[string][]byte{
		"compressed with lz4":  []byte("\x04\x22\x4d\x18\x64\x40\xa7"),
		"compressed with zip":  []byte("PK\x03\x04\x14\x00\x00\x00"),
		"compressed with lzip": []byte("LZIP\x01\x0c"),
		"decompress xz":        valid[:len(valid)/2],
		"decompress bzip2":     []byte("BZh9nothing of it"),
		"decompress gzip":      []byte("\x1f\x8b\x08nothing of it"),
		"decompress zstd":      []byte("\x28\xb5\x2f\xfdnothing of it"),
		"dictionary":           largeDictionary,
	} {
		r, err := decompress(bytes.NewReader(data))
		if err == nil {
			_, err = io.Copy(io.Discard, r)
		}
		if !errors.Is(err, container.ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("want ErrInvalid that mentions %s, got %v", want, err)
		}
	}
}
