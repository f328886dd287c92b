package scrape

import (
	"bytes"
	"io"

	"github.com/klauspost/compress/gzip"
)

// sheet is a text buffer that compresses its content in chunks, to about a thirtieth. Concatenated gzip members
// are a valid gzip stream, so the chunks can be sent to a client unchanged.
type sheet struct {
	text       []byte
	compressed bytes.Buffer
}

const chunkSize = 64 << 10

// packer is a gzip writer. Sheets share one, because it needs more memory than most sheets.
type packer struct{ *gzip.Writer }

func newPacker() *packer {
	w, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // the level is valid
	return &packer{w}
}

func (p *packer) pack(to io.Writer, text []byte) error {
	p.Reset(to)
	if _, err := p.Write(text); err != nil {
		return err
	}
	return p.Close()
}

// compressIfFull compresses the pending text once it reaches chunkSize.
func (s *sheet) compressIfFull(p *packer) error {
	if len(s.text) < chunkSize {
		return nil
	}
	err := p.pack(&s.compressed, s.text)
	s.text = s.text[:0]
	return err
}

// send writes the whole content, with gzip if packed is set.
func (s *sheet) send(to io.Writer, p *packer, packed bool) error {
	if packed {
		if _, err := s.compressed.WriteTo(to); err != nil {
			return err
		}
		return p.pack(to, s.text)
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
