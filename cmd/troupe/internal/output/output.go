// Package output prints the results of commands as tables, JSON or YAML.
package output

import (
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"k8s.io/cli-runtime/pkg/printers"
	"sigs.k8s.io/yaml"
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

// Table prints rows in columns, as kubectl does.
func Table(w io.Writer, rows [][]string) error {
	t := printers.GetNewTabWriter(w)
	for _, r := range rows {
		for i, cell := range r {
			if i > 0 {
				fmt.Fprint(t, "\t")
			}
			fmt.Fprint(t, Printable(cell))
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

// Printable replaces newlines and other unprintable characters with spaces, so that text cannot control
// the terminal.
func Printable(text string) string {
	return strings.Map(func(r rune) rune {
		if !strconv.IsPrint(r) {
			return ' '
		}
		return r
	}, text)
}
