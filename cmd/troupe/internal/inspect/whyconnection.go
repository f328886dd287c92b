package inspect

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
)

// parseConnection parses the values of --from and --to.
func parseConnection(from, to string) (*messages.CheckConnection, error) {
	if from == "" || to == "" {
		return nil, errors.New("--from and --to must be used together, for example \"troupe why --from web-1 --to db:5432\"")
	}
	m := &messages.CheckConnection{Pod: trimType(from, "pod/", "pods/", "po/")}
	m.Host, m.Port, _ = strings.Cut(trimType(to, "service/", "services/", "svc/"), ":")
	switch {
	case m.Pod == "" || strings.Contains(m.Pod, "/"):
		return nil, fmt.Errorf("--from %s: specify the name of a pod; \"troupe get pods\" lists them", from)
	case m.Host == "" || strings.ContainsAny(m.Host+m.Port, "/:"):
		return nil, fmt.Errorf("--to %s: specify SERVICE:PORT, or SERVICE.NAMESPACE:PORT for another namespace", to)
	}
	return m, nil
}

func trimType(name string, prefixes ...string) string {
	for _, prefix := range prefixes {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			return rest
		}
	}
	return name
}

// printConnection prints each step of a connection, and then the verdict. The server stops at the first step that
// does not pass, so only the last of steps can change the verdict.
func printConnection(w io.Writer, format string, steps []*messages.Reason, style treeStyle) error {
	if format != "" {
		return output.Messages(w, format, steps)
	}
	var b strings.Builder
	verdict := "All steps pass."
	for _, step := range steps {
		mark := "ok"
		switch step.State {
		case messages.ReasonState_REASON_STATE_DONE:
		case messages.ReasonState_REASON_STATE_SILENT: // the step could not be checked
			mark = "unknown"
			verdict = "The first step that cannot be checked is: " + step.Name + "."
		default:
			mark = "FAILS"
			verdict = "The first step that fails is: " + step.Name + "."
		}
		writeWrapped(&b, fmt.Sprintf("%-8s", mark), "            ", step.Name+": "+step.Text)
		for _, cause := range step.Causes {
			style.writeReason(&b, cause, "          ", "")
		}
	}
	_, err := fmt.Fprintf(w, "%s\n%s\n", b.String(), verdict)
	return err
}
