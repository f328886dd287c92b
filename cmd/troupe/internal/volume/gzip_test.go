package volume

import (
	"bufio"
	"compress/gzip"
	"errors"
	"io"
	"strings"
	"testing"
)

// A gzip stream can have several members and end with zeros. Any other end is an error.
func TestGzipMayBeFollowedByZeros(t *testing.T) {
	var packed strings.Builder
	w := gzip.NewWriter(&packed)
	if _, err := io.WriteString(w, "a"); errors.Join(err, w.Close()) != nil {
		t.Fatal("cannot compress: ", err)
	}
	member, zeros := packed.String(), strings.Repeat("\x00", 10000)
	for name, c := range map[string]struct{ input, want string }{
		"no padding":  {member, "a"},
		"one zero":    {member + "\x00", "a"},
		"two members": {member + member + zeros, "aa"},
		"garbage":     {member + zeros + "x", "an error"},
		"truncated":   {member[:len(member)-1], "an error"},
	} {
		r, err := newPaddedGzip(bufio.NewReader(strings.NewReader(c.input)))
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(r)
		if err != nil {
			got = []byte("an error")
		}
		if string(got) != c.want {
			t.Errorf("%s: got %s (%v), want %s", name, got, err, c.want)
		}
	}
}
