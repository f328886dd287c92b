package stream

import (
	"bufio"
	"encoding/binary"

	"golang.org/x/net/websocket"
	"k8s.io/cri-streaming/pkg/streaming/remotecommand"
)

// webSocketFrames counts the one frame that wsstream holds at a time. Resize messages count until the session ends,
// because cri-streaming buffers an incomplete one without limit.
type webSocketFrames struct {
	session *session
	in      *bufio.Reader
	current int64 // bytes to free before the next frame
}

// next implements [frameSource]. RFC 6455, section 5.2, describes the header.
func (f *webSocketFrames) next() (_ []byte, n int64, err error) {
	f.session.memory.free(f.current)
	f.current = 0
	header, err := f.in.Peek(2)
	if err != nil {
		return nil, 0, err
	}
	const maskBytes = 4 // wsstream disconnects a client that sends no mask
	length, lengthBytes := uint64(header[1]&0x7f), 0
	switch length {
	case 126:
		lengthBytes = 2
	case 127:
		lengthBytes = 8
	}
	size := 2 + lengthBytes + maskBytes
	if header, err = f.in.Peek(size + int(min(length, 1))); err != nil { // with the channel's number
		return nil, 0, err
	}
	switch lengthBytes {
	case 2:
		length = uint64(binary.BigEndian.Uint16(header[2:]))
	case 8:
		length = binary.BigEndian.Uint64(header[2:])
	}
	if length > websocket.DefaultMaxPayloadBytes {
		return nil, 0, websocket.ErrFrameTooLarge
	}
	isResize := f.session.command && length > 0 && isResizeChannel(header[size]^header[size-maskBytes])
	if !isResize {
		f.current = int64(length)
	}
	return nil, int64(size) + int64(length), f.session.memory.take(f.session.ctx, int64(length))
}

// isResizeChannel also recognizes the digit that the base64 protocols send.
func isResizeChannel(channel byte) bool {
	return channel == remotecommand.StreamResize || channel == '0'+remotecommand.StreamResize
}
