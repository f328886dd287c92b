package daemon

import (
	"bytes"
	"time"
)

// maxLine is the longest entry of a log; longer lines become several, all but
// the last marked as partial.
const maxLine = 16 << 10

// maxWriteSize limits one write to the log. Each line gets a prefix, so short lines expand greatly.
const maxWriteSize = 256 << 10

// stampFormat has a fixed width: a write that is done again has the same length.
const stampFormat = "2006-01-02T15:04:05.000000000Z"

// flushMode determines how an incomplete last line is handled.
type flushMode uint8

const (
	flushWholeLines flushMode = iota // keep it until its newline arrives
	flushAtEOF                       // write it, because the stream has ended
	flushAttached                    // write it and keep carriage returns, because a client is attached
)

// appendEntries appends the lines of data to dst as CRI log entries, "TIME STREAM TAG TEXT", and returns the
// number of bytes consumed. The tag is F for a full line and P for a partial one. It stops once dst reaches
// maxWriteSize.
func appendEntries(dst []byte, now time.Time, stream string, data []byte, m flushMode) ([]byte, int) {
	stamp := now.UTC().AppendFormat(make([]byte, 0, len(stampFormat)), stampFormat)
	entry := func(tag byte, line []byte) {
		dst = append(dst, stamp...)
		dst = append(dst, ' ')
		dst = append(dst, stream...)
		dst = append(dst, ' ', tag, ' ')
		dst = append(dst, line...)
		dst = append(dst, '\n')
	}
	used := 0
	for used < len(data) && len(dst) < maxWriteSize {
		rest := data[used:]
		i := bytes.IndexByte(rest[:min(len(rest), maxLine+1)], '\n')
		switch {
		case i >= 0:
			line := rest[:i]
			if m != flushAttached && i > 0 && line[i-1] == '\r' { // strip a terminal's CR, as containerd does
				line = line[:i-1]
			}
			entry('F', line)
			used += i + 1
		case len(rest) > maxLine:
			entry('P', rest[:maxLine])
			used += maxLine
		case m != flushWholeLines:
			entry('P', rest)
			used = len(data)
		default:
			return dst, used
		}
	}
	return dst, used
}
