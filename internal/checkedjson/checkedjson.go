// Package checkedjson encodes JSON objects with a checksum field, so that a reader detects
// damage that leaves the text valid JSON. Readers that do not know the field ignore it,
// and an object without the field is accepted.
package checkedjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
)

// prefix starts an encoded object. The checksum covers the text after the first field's line.
const prefix = "{\n  \"checksum\": \""

// ErrChecksum reports text that differs from what [Marshal] returned.
var ErrChecksum = errors.New("the content does not match its checksum")

// Marshal encodes v, which must encode as a JSON object with at least one field.
func Marshal(v any) ([]byte, error) {
	text, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return nil, err
	}
	fields, ok := bytes.CutPrefix(text, []byte("{\n"))
	if !ok {
		return nil, fmt.Errorf("a %T does not encode as a JSON object with fields", v)
	}
	return fmt.Appendf(nil, "%s%s\n%s\n", prefix, checksumLine(fields), fields), nil
}

// Unmarshal verifies the checksum of text, if it has one, and decodes text into v.
func Unmarshal(text []byte, v any) error {
	if rest, ok := bytes.CutPrefix(text, []byte(prefix)); ok {
		line, fields, _ := bytes.Cut(rest, []byte("\n"))
		if string(line) != checksumLine(bytes.TrimRight(fields, "\n")) {
			return ErrChecksum
		}
	}
	return json.Unmarshal(text, v)
}

// checksumLine returns the rest of the line after prefix: the checksum, the closing quote and the comma.
func checksumLine(fields []byte) string {
	return fmt.Sprintf(`%08x",`, crc32.ChecksumIEEE(fields))
}
