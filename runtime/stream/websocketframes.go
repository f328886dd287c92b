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

// next implements [frameSource].
func (f *webSocketFrames) next() (_ []byte, n int64, err error) {
	f.session.memory.free(f.current)
	f.current = 0
	frame, err := peekWebSocketFrame(f.in, websocket.DefaultMaxPayloadBytes)
	if err != nil {
		return nil, 0, err
	}
	if isResize := f.session.command && isResizeChannel(frame.channel); !isResize {
		f.current = frame.payloadBytes
	}
	return nil, frame.headerBytes + frame.payloadBytes, f.session.memory.take(f.session.ctx, frame.payloadBytes)
}

type webSocketFrame struct {
	headerBytes, payloadBytes int64
	channel                   byte // the payload's first byte, or 0
}

// peekWebSocketFrame parses the next frame's header (RFC 6455, section 5.2), and leaves it in the input.
func peekWebSocketFrame(in *bufio.Reader, maxPayload uint64) (webSocketFrame, error) {
	header, err := in.Peek(2)
	if err != nil {
		return webSocketFrame{}, err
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
	if header, err = in.Peek(size + int(min(length, 1))); err != nil { // with the channel's number
		return webSocketFrame{}, err
	}
	switch lengthBytes {
	case 2:
		length = uint64(binary.BigEndian.Uint16(header[2:]))
	case 8:
		length = binary.BigEndian.Uint64(header[2:])
	}
	if length > maxPayload {
		return webSocketFrame{}, websocket.ErrFrameTooLarge
	}
	frame := webSocketFrame{headerBytes: int64(size), payloadBytes: int64(length)}
	if length > 0 {
		frame.channel = header[size] ^ header[size-maskBytes]
	}
	return frame, nil
}

// isResizeChannel also recognizes the digit that the base64 protocols send.
func isResizeChannel(channel byte) bool {
	return channel == remotecommand.StreamResize || channel == '0'+remotecommand.StreamResize
}
