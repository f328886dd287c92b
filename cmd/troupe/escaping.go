package main

import (
	"io"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/printers"
	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/safetext"
)

// printsData reports whether the flags of cmd select output for programs, which must not be escaped.
func printsData(cmd *cobra.Command, stdout io.Writer) bool {
	value := func(name string) string {
		if f := cmd.Flags().Lookup(name); f != nil {
			return f.Value.String()
		}
		return ""
	}
	switch format, _, _ := strings.Cut(value("output"), "="); format {
	case "":
		return value("raw") != "" || value("template") != ""
	case output.Wide, "custom-columns", "custom-columns-file":
		return false
	case output.Name:
		return !printers.IsTerminal(stdout)
	}
	return true
}

// escapedWarnings escapes the server's warnings for a handler that prints them in color, and so needs the raw stream.
type escapedWarnings struct{ next rest.WarningHandler }

// HandleWarningHeader implements [rest.WarningHandler].
func (w escapedWarnings) HandleWarningHeader(code int, agent, text string) {
	w.next.HandleWarningHeader(code, agent, safetext.Line(text, safetext.MaxMessage))
}
