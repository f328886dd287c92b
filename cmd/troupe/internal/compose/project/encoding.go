package project

import (
	"fmt"
	"io"
	"os"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// readText decodes UTF-8, or UTF-16 with a byte order mark, and converts all line ends to LF. It does not guess
// other encodings, because a wrong guess would change a password.
func readText(r io.Reader) (string, error) {
	data, err := io.ReadAll(transform.NewReader(r, unicode.BOMOverride(transform.Nop)))
	if err != nil {
		return "", err
	}
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(data))
	for i, line := range strings.Split(text, "\n") {
		if !utf8.ValidString(line) || strings.Contains(line, "\x00") {
			return "", fmt.Errorf("line %d is not UTF-8 text: save the file as UTF-8", i+1)
		}
	}
	return text, nil
}

// locateError returns the first error of encoding or syntax in the Compose files, or else err. For those,
// compose-go names no file.
func locateError(err error, paths []string) error {
	for _, path := range paths {
		if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
			continue // a pipe cannot be read again
		}
		if err := checkYAML(path); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	return err
}

func checkYAML(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	text, err := readText(file)
	if err != nil {
		return err
	}
	err = yaml.Unmarshal([]byte(text), &yaml.Node{})
	switch {
	case err == nil:
	case strings.HasPrefix(text, "```"):
		return fmt.Errorf("%w: remove Markdown's ``` lines", err)
	case strings.Contains(text, "\u00a0"):
		return fmt.Errorf("%w: the file has non-breaking spaces, which YAML does not treat as spaces", err)
	case strings.Contains(text, "\n\t"):
		return fmt.Errorf("%w: indent with spaces instead of tabs", err)
	}
	return err
}
