package convert

import (
	"fmt"
	"slices"
	"strings"
)

// Finding is an error or a warning about a key of the project.
type Finding struct {
	Subject string // such as `service "web"`; empty for the project
	Key     string
	Message string // the cause and the remedy
}

// String returns the finding as one line.
func (f Finding) String() string {
	parts := slices.DeleteFunc([]string{f.Subject, f.Key, f.Message}, func(part string) bool { return part == "" })
	return strings.Join(parts, ": ")
}

// Findings are the reasons why a project cannot be converted.
type Findings []Finding

// Error returns one line for each finding.
func (f Findings) Error() string {
	var lines []string
	for _, finding := range f {
		lines = append(lines, finding.String())
	}
	return strings.Join(lines, "\n")
}

// reporter records the findings about one subject.
type reporter struct {
	to      *converter
	subject string
}

// about returns the reporter for a service, volume or other element. An empty kind means the project.
func (c *converter) about(kind, name string) reporter {
	if kind == "" {
		return reporter{to: c}
	}
	return reporter{c, fmt.Sprintf("%s %q", kind, name)}
}

func (r reporter) failf(key, format string, args ...any) {
	r.to.errors = appendNew(r.to.errors, Finding{r.subject, key, fmt.Sprintf(format, args...)})
}

func (r reporter) warnf(key, format string, args ...any) {
	r.to.plan.Warnings = appendNew(r.to.plan.Warnings, Finding{r.subject, key, fmt.Sprintf(format, args...)})
}

// reserve reports an error if another subject already uses what, such as an object's name or a port.
func (r reporter) reserve(key, what, remedy string) {
	if owner, taken := r.to.owners[what]; taken && owner != r.subject {
		r.failf(key, "%s also needs %s; %s", owner, what, remedy)
		return
	}
	r.to.owners[what] = r.subject
}
