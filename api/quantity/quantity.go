// Package quantity detects resource quantities that are unsafe to parse. Kubernetes' parser
// computes every digit of a value such as 1e-2000000000 before it checks the range, which
// takes hours and exhausts memory.
package quantity

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"
	"sigs.k8s.io/yaml"
)

// ErrEndless reports a quantity that is unsafe to parse.
var ErrEndless = errors.New("the number has too many digits or too large an exponent")

var (
	// unsafeNumber matches an exponent of four or more digits, or a mantissa of 300 or more characters.
	unsafeNumber = regexp.MustCompile(`^[+-]?([0-9]*\.?[0-9]*[eE][+-]?[0-9]{4,}$|[0-9.]{300})`)
	quantityType = reflect.TypeFor[resource.Quantity]()
)

// suspicious reports whether JSON text could contain an unsafe quantity: it has a four-digit exponent, 300 digits,
// or an escape that could hide them. It runs on every write, so a regular expression would be too slow.
func suspicious(text []byte) bool {
	digits, exponent := 0, -1 // counts of digits; exponent is -1 outside an exponent
	for i, c := range text {
		switch {
		case c >= '0' && c <= '9':
			digits++
			if exponent >= 0 {
				exponent++
			}
			endsLargeExponent := exponent >= 4 && !continuesWord(text[i+1:])
			if digits >= 300 || endsLargeExponent {
				return true
			}
			continue
		case c == '.':
			digits++
			exponent = -1
			continue
		case c == 'e' || c == 'E':
			exponent = 0
		case (c == '+' || c == '-') && exponent == 0: // the exponent's sign
		case c == '\\' && i+1 < len(text) && text[i+1] == 'u':
			return true
		default:
			exponent = -1
		}
		digits = 0
	}
	return false
}

// continuesWord reports whether rest starts with a character of base64 text or of a UID. Those often contain what
// looks like an exponent, but a quantity ends with its exponent.
func continuesWord(rest []byte) bool {
	const wordCharacters = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ+/-"
	return len(rest) > 0 && strings.IndexByte(wordCharacters, rest[0]) >= 0
}

// JSON checks the quantities in JSON or YAML text that encodes a t or a patch of one. It expands YAML aliases, so
// untrusted text must pass yamlsize.Check first.
func JSON(t reflect.Type, text []byte) error {
	if !containsQuantity(t) {
		return nil
	}
	if !json.Valid(text) {
		var err error
		if text, err = yaml.YAMLToJSON(text); err != nil {
			return nil // the decoder reports the error
		}
	}
	if !suspicious(text) {
		return nil
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	if path, err := walk(d, t); errors.Is(err, ErrEndless) {
		return fmt.Errorf("%s: %w", strings.TrimPrefix(path, "."), err)
	}
	return nil
}

// walk reads one value of type t and checks its quantities. Like the decoder, it visits duplicate keys. path is
// the location of an error.
func walk(d *json.Decoder, t reflect.Type) (path string, err error) {
	t = deref(t)
	if t == nil { // an unknown field: skip its value
		return "", d.Decode(new(json.RawMessage))
	}
	token, err := d.Token()
	if err != nil {
		return "", err
	}
	if token != json.Delim('{') && token != json.Delim('[') {
		if n := strings.TrimSpace(fmt.Sprint(token)); t == quantityType && unsafeNumber.MatchString(n) {
			return "", fmt.Errorf("%.40s: %w", n, ErrEndless)
		}
		return "", nil
	}
	for i := 0; d.More(); i++ {
		name := ""
		if token == json.Delim('{') {
			key, err := d.Token()
			if err != nil {
				return "", err
			}
			name = fmt.Sprint(key)
		}
		if path, err := walk(d, childType(t, name)); err != nil {
			if token == json.Delim('{') {
				return "." + name + path, err
			}
			return fmt.Sprintf("[%d]%s", i, path), err
		}
	}
	_, err = d.Token() // the closing delimiter
	return "", err
}

func deref(t reflect.Type) reflect.Type {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}

// childType returns the element type of t, or the type of its field with that JSON name, or nil.
func childType(t reflect.Type, name string) reflect.Type {
	t = deref(t)
	switch t.Kind() {
	case reflect.Map, reflect.Slice, reflect.Array:
		return t.Elem()
	case reflect.Struct:
		for i := range t.NumField() {
			f := t.Field(i)
			key, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if key == "" && !f.Anonymous { // internal types have no JSON tags
				key = f.Name
			}
			if key == name && key != "" {
				return f.Type
			}
			if key == "" { // an inlined struct
				if inner := childType(f.Type, name); inner != nil {
					return inner
				}
			}
		}
	}
	return nil
}
