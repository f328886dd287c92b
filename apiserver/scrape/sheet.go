package scrape

import (
	"bytes"
	"io"

	"github.com/klauspost/compress/gzip"
)

// gzipBuffer is a text buffer that compresses its content in chunks, to about a thirtieth. Concatenated gzip members
// are a valid gzip stream, so the chunks can be sent to a client unchanged.
type gzipBuffer struct {
	text       []byte
	compressed bytes.Buffer
}

const chunkSize = 64 << 10

// compressor is a gzip writer. Buffers share one, because it needs more memory than most buffers.
type compressor struct{ *gzip.Writer }

func newCompressor() *compressor {
	w, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // the level is valid
	return &compressor{w}
}

func (p *compressor) compress(to io.Writer, text []byte) error {
	p.Reset(to)
	if _, err := p.Write(text); err != nil {
		return err
	}
	return p.Close()
}

// compressIfFull compresses the pending text once it reaches chunkSize.
func (s *gzipBuffer) compressIfFull(p *compressor) error {
	if len(s.text) < chunkSize {
		return nil
	}
	err := p.compress(&s.compressed, s.text)
	s.text = s.text[:0]
	return err
}

// send writes the whole content, with gzip if useGzip is set.
func (s *gzipBuffer) send(to io.Writer, p *compressor, useGzip bool) error {
	if useGzip {
		if _, err := s.compressed.WriteTo(to); err != nil {
			return err
		}
		return p.compress(to, s.text)
	}
	if s.compressed.Len() > 0 {
		r, err := gzip.NewReader(&s.compressed)
		if err != nil {
			return err
		}
		if _, err := io.Copy(to, r); err != nil {
			return err
		}
	}
	_, err := to.Write(s.text)
	return err
}
