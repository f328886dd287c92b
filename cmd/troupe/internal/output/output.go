// Package output prints the results of commands as tables, JSON or YAML.
package output

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/dustin/go-humanize"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"k8s.io/cli-runtime/pkg/printers"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/internal/safetext"
)

// Values of the -o flag.
const (
	Name = "name"
	JSON = "json"
	YAML = "yaml"
	Wide = "wide"
)

// Messages prints API responses as a JSON or YAML list of items.
func Messages[M proto.Message](w io.Writer, format string, all []M) error {
	items := make([]json.RawMessage, 0, len(all))
	for _, m := range all {
		b, err := protojson.MarshalOptions{EmitUnpopulated: true}.Marshal(m)
		if err != nil {
			return err
		}
		items = append(items, b)
	}
	return Value(w, format, map[string]any{"items": items})
}

// Value prints v as JSON or YAML.
func Value(w io.Writer, format string, v any) error {
	b, err := json.MarshalIndent(v, "", "    ")
	if err != nil {
		return err
	}
	switch format {
	case JSON:
		b = append(b, '\n')
	case YAML:
		if b, err = yaml.JSONToYAML(b); err != nil {
			return err
		}
	default:
		return fmt.Errorf("-o %s: use %s or %s", format, JSON, YAML)
	}
	_, err = w.Write(b)
	return err
}

// The sizes of a table's cells, in bytes. A long cell widens every row, unless it is in the last column.
const (
	maxCell     = 1024
	maxLastCell = 16 << 10
)

// Table prints rows in columns, as kubectl does. Each row is one line, whatever its cells contain.
func Table(w io.Writer, rows [][]string) error {
	t := printers.GetNewTabWriter(w)
	for _, r := range rows {
		for i, cell := range r {
			if i > 0 {
				fmt.Fprint(t, "\t")
			}
			limit := maxCell
			if i == len(r)-1 {
				limit = maxLastCell
			}
			fmt.Fprint(t, safetext.Line(cell, limit))
		}
		fmt.Fprintln(t)
	}
	return t.Flush()
}

// BinarySize formats n bytes as a rounded quantity, such as 1.2Gi.
func BinarySize(n int64) string {
	// "1.2 GiB" becomes "1.2Gi", and "1.0 GiB" becomes "1Gi".
	return strings.NewReplacer(".0 ", "", " ", "", "B", "").Replace(humanize.IBytes(uint64(n)))
}
