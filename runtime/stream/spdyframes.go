package stream

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/moby/spdystream/spdy"
)

const (
	spdyHeaderBytes = 8
	// maxDataBytes is the size to which data frames are split, because a partly read frame is held whole.
	maxDataBytes = 32 << 10

	// Kubernetes' clients send at most three short headers for a stream.
	maxControlBytes     = 2 << 10
	maxStreamHeaders    = 16
	maxHeaderFieldBytes = 256

	// streamBytes counts twice for each stream: until the client closes it, and until its pair has been forwarded.
	streamBytes = 8 << 10
)

var errControlFrame = errors.New("the client sent an oversized or unsupported SPDY control frame")

// spdyFrames counts streams, and data until a [countedInput] reads it. Other data, such as resize messages, counts
// until the session ends.
type spdyFrames struct {
	session *session
	in      *bufio.Reader

	parser  *spdy.Framer // reads control, with limits that the upgrader has no options for
	control bytes.Reader

	// The current data frame.
	stream    spdy.StreamId
	flags     spdy.DataFlags
	remaining uint32
}

func newSPDYFrames(s *session, in *bufio.Reader) (f *spdyFrames, err error) {
	f = &spdyFrames{session: s, in: in}
	f.parser, err = spdy.NewFramerWithOptions(io.Discard, &f.control,
		spdy.WithMaxHeaderCount(maxStreamHeaders), spdy.WithMaxHeaderFieldSize(maxHeaderFieldBytes))
	return f, err
}

// next implements [frameSource].
func (f *spdyFrames) next() (header []byte, n int64, err error) {
	if f.remaining == 0 {
		if header, err = f.in.Peek(spdyHeaderBytes); err != nil {
			return nil, 0, err
		}
		length := binary.BigEndian.Uint32(header[4:]) & spdy.MaxDataLength
		if isControl := header[0]&0x80 != 0; isControl {
			size := spdyHeaderBytes + int(length)
			return nil, int64(size), f.admitControl(size)
		}
		f.stream, f.flags, f.remaining = spdy.StreamId(binary.BigEndian.Uint32(header)), spdy.DataFlags(header[4]), length
		_, _ = f.in.Discard(spdyHeaderBytes) // they are buffered
	}
	length := min(f.remaining, maxDataBytes)
	f.remaining -= length
	if !f.session.streams.receive(f.stream, int64(length)) { // kubectl keeps sending briefly after it resets a stream
		if _, err := f.in.Discard(int(length)); err != nil {
			return nil, 0, err
		}
		length = 0
	}
	header = binary.BigEndian.AppendUint32(nil, uint32(f.stream))
	header = binary.BigEndian.AppendUint32(header, length)
	if f.remaining == 0 && f.flags&spdy.DataFlagFin != 0 {
		header[4] = byte(spdy.DataFlagFin)
		f.session.streams.close(f.stream)
	}
	return header, int64(length), f.session.memory.take(f.session.ctx, int64(length))
}

// admitControl checks and counts a control frame, and leaves it in the input.
func (f *spdyFrames) admitControl(size int) error {
	if size > maxControlBytes {
		return errControlFrame
	}
	raw, err := f.in.Peek(size)
	if err != nil {
		return err
	}
	f.control.Reset(raw)
	frame, err := f.parser.ReadFrame()
	if err != nil {
		return fmt.Errorf("%w: %w", errControlFrame, err)
	}
	if f.control.Len() > 0 { // spdystream would take the rest for another frame
		return errControlFrame
	}
	switch frame := frame.(type) {
	case *spdy.SynStreamFrame:
		return f.openStream(frame)
	case *spdy.RstStreamFrame:
		f.session.streams.close(frame.StreamId)
	case *spdy.HeadersFrame, *spdy.SynReplyFrame: // nothing would read them
		return errControlFrame
	}
	return nil
}

func (f *spdyFrames) openStream(frame *spdy.SynStreamFrame) error {
	values := 0
	for _, v := range frame.Headers {
		values += len(v)
	}
	if values > maxStreamHeaders || frame.AssociatedToStreamId != 0 { // a stream keeps its parent in memory
		return errControlFrame
	}
	f.session.streams.add(frame.StreamId)
	if frame.CFHeader.Flags&spdy.ControlFlagFin != 0 {
		f.session.streams.close(frame.StreamId)
	}
	return f.session.memory.take(f.session.ctx, 2*streamBytes)
}
