package output

import (
	"fmt"
	"io"
	"sync/atomic"

	"github.com/troupe-sh/troupe/internal/safetext"
)

var serverWarned atomic.Bool

// ServerWarning prints a warning from the body of a response. It ignores an empty text.
func ServerWarning(w io.Writer, text string) {
	if text != "" {
		serverWarned.Store(true)
		fmt.Fprintln(w, "Warning:", safetext.Line(text, safetext.MaxMessage))
	}
}

// HasServerWarnings reports whether [ServerWarning] has printed a warning.
func HasServerWarnings() bool { return serverWarned.Load() }
