// Package advice formats errors that list the commands which resolve them.
package advice

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
)

// Error is a problem that needs an administrator, with the ways to resolve it, best first.
type Error struct {
	Problem error
	Options []Option
}

// Option is one way to resolve a problem.
type Option struct {
	Purpose  string   // completes "To ...:", and names what is lost
	Commands []string // shell commands, in order
}

// New returns an [*Error].
func New(problem error, options ...Option) error { return &Error{problem, options} }

// Error implements error. Each command is on its own indented line.
func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString(e.Problem.Error())
	for i, o := range e.Options {
		lead := "Or, to"
		if i == 0 {
			lead = "To"
		}
		fmt.Fprintf(&b, "\n%s %s:", lead, o.Purpose)
		for _, c := range o.Commands {
			b.WriteString("\n    " + c)
		}
	}
	return b.String()
}

// Unwrap returns the problem.
func (e *Error) Unwrap() error { return e.Problem }

// Remedy returns the options on one line.
func (e *Error) Remedy() string {
	var options []string
	for _, o := range e.Options {
		options = append(options, fmt.Sprintf("to %s: %s", o.Purpose, strings.Join(o.Commands, "; ")))
	}
	return strings.Join(options, ". Or, ")
}

// plain has the characters that need no quoting in a shell.
const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789@%+=:,./_-"

func isPlain(word string) bool { return word != "" && strings.Trim(word, plain) == "" }

// QuoteUntrusted quotes a word that a user chose, such as an object's name, for a command that an
// administrator may paste into a shell. It writes every special character as an escape sequence, so
// the result stays one harmless word even if a chat service truncates it or changes its quotes.
func QuoteUntrusted(word string) string {
	if isPlain(word) {
		return word
	}
	var escaped strings.Builder
	for _, c := range []byte(word) {
		if strings.IndexByte(plain, c) >= 0 {
			escaped.WriteByte(c)
		} else {
			fmt.Fprintf(&escaped, `\%03o`, c)
		}
	}
	return "$'" + escaped.String() + "'"
}

// Quote quotes word for a shell, if necessary.
func Quote(word string) string {
	if isPlain(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// AsidePath is an unused name under which to keep the damaged file or directory at path.
func AsidePath(path string) string {
	aside := path + ".damaged"
	for n := 2; ; n++ {
		if _, err := os.Lstat(aside); errors.Is(err, fs.ErrNotExist) || n > 1000 {
			return aside
		}
		aside = fmt.Sprintf("%s.damaged.%d", path, n)
	}
}

// MoveAside is the command that renames path to [AsidePath].
func MoveAside(path string) string { return "mv " + Quote(path) + " " + Quote(AsidePath(path)) }
