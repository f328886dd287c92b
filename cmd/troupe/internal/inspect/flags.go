package inspect

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"
)

// warnIgnored reports a flag that has no effect, for a reason such as "with --id".
func warnIgnored(w io.Writer, flag, reason string) {
	fmt.Fprintf(w, "Warning: %s has no effect %s.\n", flag, reason)
}

// namespaceFlag returns the value of -n. Unlike the namespace of a request, it has no default.
func namespaceFlag(cmd *cobra.Command) string {
	if flag := cmd.Flag("namespace"); flag != nil {
		return flag.Value.String()
	}
	return ""
}
