package signature

import (
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"

	"aead.dev/minisign"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const maxKeyFile = 64 << 10

// Keys are the public keys of trusted publishers.
type Keys []minisign.PublicKey

// LoadKeys reads a file with one or more minisign public keys.
func LoadKeys(file string) (Keys, error) {
	encoded, err := ReadKeyFile(file)
	if err != nil {
		return nil, err
	}
	keys, err := ParseKeys(encoded)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return keys, nil
}

// ParseKeys decodes public keys from base64. Its errors quote nothing, in case a key is a secret one.
func ParseKeys(encoded []string) (Keys, error) {
	keys := make(Keys, len(encoded))
	for i, text := range encoded {
		if keys[i].UnmarshalText([]byte(text)) != nil {
			return nil, fmt.Errorf(`key %d is not a minisign public key: use the .pub file of "minisign -G"`, i+1)
		}
	}
	return keys, nil
}

// Strings is the inverse of [ParseKeys].
func (keys Keys) Strings() (encoded []string) {
	for _, k := range keys {
		encoded = append(encoded, k.String())
	}
	return encoded
}

var (
	// A comment follows a key directly if files without a final newline are concatenated.
	comment   = regexp.MustCompile(`(untrusted comment:|#).*`)
	inlineKey = regexp.MustCompile(`(^|[/\s])RW[A-Za-z0-9+/]{54,}=?\s*$`)
)

// ReadKeyFile returns the base64 text of each key in a file, and fails if there is none.
// install.sh reads the same syntax.
func ReadKeyFile(file string) ([]string, error) {
	f, err := os.Open(file)
	if err != nil && inlineKey.MatchString(file) {
		return nil, errors.New("the value is a key: save it in a file, and specify the file's path")
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	content, err := io.ReadAll(io.LimitReader(f, maxKeyFile+1))
	if err != nil {
		return nil, err
	}
	encoded := strings.Fields(comment.ReplaceAllString(decodeText(content), ""))
	if len(encoded) == 0 || len(content) > maxKeyFile {
		return nil, fmt.Errorf(`%s is not a key file: create one with "minisign -G"`, file)
	}
	return encoded, nil
}

// decodeText decodes a file in UTF-8 or UTF-16, drops byte order marks, and ends its lines with \n.
func decodeText(content []byte) string {
	decoded, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), content) // invalid input becomes U+FFFD
	return strings.NewReplacer("\r\n", "\n", "\r", "\n", "\ufeff", "").Replace(string(decoded))
}
