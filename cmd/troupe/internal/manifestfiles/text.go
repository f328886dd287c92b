package manifestfiles

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"reflect"
	"regexp"
	"slices"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	"k8s.io/apimachinery/pkg/util/yaml"
)

// hiddenSeparator matches a "---" with a CR-only line end on either side. kubectl splits documents only at LF, and
// its parser ignores all but the first document of each part.
var hiddenSeparator = regexp.MustCompile(`(?m)\r---\s|^---[^\r\n]*\r+[^\r\n]`)

// decode converts a file to UTF-8. It returns an error with the text if parsing would change a value or lose a document.
func decode(raw []byte) ([]byte, error) {
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), raw) // UTF-16 needs a byte order mark
	if err != nil {
		return nil, err
	}
	if hiddenSeparator.Match(text) {
		return text, errors.New(`its lines end in a carriage return (CR) alone, so the documents after "---" would be lost: save the file with LF or CRLF line ends`)
	}
	if utf8.Valid(text) {
		return text, nil
	}
	// If the choice of a replacement changes no value, the invalid bytes are all in comments.
	replaced := bytes.ToValidUTF8(text, []byte("a"))
	one, err := Documents(replaced)
	other, _ := Documents(bytes.ToValidUTF8(text, []byte("b")))
	if err == nil && reflect.DeepEqual(one, other) {
		return replaced, nil
	}
	line := 1 + slices.IndexFunc(bytes.Split(text, []byte("\n")), func(line []byte) bool { return !utf8.Valid(line) })
	return replaced, fmt.Errorf("line %d is not valid UTF-8, so its characters would be garbled: the encoding may be Latin-1 or Windows-1252; save the file as UTF-8", line)
}

// Documents returns the YAML or JSON documents in text, up to the first syntax error.
func Documents(text []byte) (all []any, err error) {
	const lookAhead = 4096 // to tell JSON from YAML, as in kubectl
	for d := yaml.NewYAMLOrJSONDecoder(bytes.NewReader(text), lookAhead); ; {
		var document any
		if err := d.Decode(&document); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return all, err
		}
		all = append(all, document)
	}
}
