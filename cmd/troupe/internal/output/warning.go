package output

import (
	"fmt"
	"io"
	"sync/atomic"

	"github.com/troupe-sh/troupe/internal/safetext"
)

var serverWarnings atomic.Int32

// ServerWarning prints a warning from the body of a response, and counts it for --warnings-as-errors. It ignores an
// empty text.
func ServerWarning(w io.Writer, text string) {
	if text != "" {
		serverWarnings.Add(1)
		fmt.Fprintln(w, "Warning:", safetext.Line(text, safetext.MaxMessage))
	}
}

// ServerWarnings returns the number of warnings that [ServerWarning] has printed.
func ServerWarnings() int { return int(serverWarnings.Load()) }
