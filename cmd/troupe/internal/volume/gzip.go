package volume

import (
	"bufio"
	"compress/gzip"
	"io"
)

// paddedGzip decompresses gzip members that may be followed by zeros, which bsdtar writes to a pipe.
type paddedGzip struct {
	source *bufio.Reader
	member *gzip.Reader
}

func newPaddedGzip(source *bufio.Reader) (io.Reader, error) {
	member, err := gzip.NewReader(source)
	return paddedGzip{source, member}, err
}

// Read implements [io.Reader].
func (g paddedGzip) Read(b []byte) (int, error) {
	for {
		g.member.Multistream(false)
		switch n, err := g.member.Read(b); {
		case err != io.EOF:
			return n, err
		case n > 0:
			return n, nil
		}
		if err := g.skipZeros(); err != nil {
			return 0, err
		}
		if err := g.member.Reset(g.source); err != nil {
			return 0, err
		}
	}
}

func (g paddedGzip) skipZeros() error {
	for {
		if c, err := g.source.ReadByte(); err != nil {
			return err
		} else if c != 0 {
			return g.source.UnreadByte()
		}
	}
}
