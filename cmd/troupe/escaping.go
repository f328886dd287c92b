package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/printers"
	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/apinote"
	"github.com/troupe-sh/troupe/internal/safetext"
)

// printsData reports whether the flags of cmd select output for programs, which must not be escaped.
// Both people and scripts read plain names and values, so those count as data only if stdout is redirected.
func printsData(cmd *cobra.Command, stdout io.Writer) bool {
	value := func(name string) string {
		if f := cmd.Flags().Lookup(name); f != nil {
			return f.Value.String()
		}
		return ""
	}
	redirected := !printers.IsTerminal(stdout)
	switch format, _, _ := strings.Cut(value("output"), "="); format {
	case "":
		listsValues := value("list") == "true" && (cmd.Name() == "env" || cmd.Name() == "annotate")
		if listsValues || value("output-patch") == "true" {
			return redirected
		}
		return value("raw") != "" || value("template") != ""
	case output.Wide:
		return false
	case output.Name, "custom-columns", "custom-columns-file":
		return redirected
	}
	return true
}

// escapedWarnings escapes the server's warnings for a handler that prints them in color, and so needs the raw stream.
// It prints the server's notes itself, because they do not count as warnings.
type escapedWarnings struct {
	next  rest.WarningHandler
	notes io.Writer
}

// HandleWarningHeader implements [rest.WarningHandler].
func (w escapedWarnings) HandleWarningHeader(code int, agent, text string) {
	text = safetext.Line(text, safetext.MaxMessage)
	if code == apinote.Code {
		fmt.Fprintln(w.notes, "Note:", text)
		return
	}
	w.next.HandleWarningHeader(code, agent, text)
}
