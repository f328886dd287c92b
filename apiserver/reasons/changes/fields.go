package changes

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/api/annotations"
	"github.com/troupe-sh/troupe/apiserver/reasons/masking"
	"github.com/troupe-sh/troupe/cluster/history"
	"github.com/troupe-sh/troupe/internal/shorten"
)

const (
	maxValue       = 160      // characters
	contextLength  = 30       // characters on each side of the difference between long values
	maxMaskedBytes = 64 << 10 // of one change; beyond it, fields are only named
)

// settings decodes the fields of an object that can affect an app. It returns nil for invalid JSON.
func settings(encoded []byte) (object map[string]any) {
	if json.Unmarshal(encoded, &object) != nil || object == nil {
		return nil
	}
	relevant := mapAt(object, "metadata.annotations")
	maps.DeleteFunc(relevant, func(name string, _ any) bool {
		return !strings.HasPrefix(name, "troupe.sh/") && !strings.Contains(name, "ingress") && !strings.HasPrefix(name, "service.")
	})
	delete(relevant, annotations.Mute)
	object["annotations"], object["data"] = relevant, mapAt(object, "data")
	delete(object, "metadata")
	delete(object, "status")
	return object
}

// mapAt returns an empty map if object has none at path.
func mapAt(object map[string]any, path string) map[string]any {
	value, _, _ := unstructured.NestedFieldNoCopy(object, strings.Split(path, ".")...)
	if m, ok := value.(map[string]any); ok {
		return m
	}
	return map[string]any{}
}

// describe returns the differences between two objects, without obvious credentials. Labels and annotations come last.
func describe(old, new map[string]any) (fields []string) {
	if old == nil || new == nil {
		return nil
	}
	var metadata []string
	bytesLeft := maxMaskedBytes
	for _, f := range history.Diff(old, new) {
		text := f.Path
		if size := len(f.Old) + len(f.New); size <= bytesLeft && !strings.HasPrefix(f.Path, "binaryData") {
			bytesLeft -= size
			text += ": " + describeValues(f)
		}
		if strings.HasPrefix(f.Path, "annotations") || strings.HasPrefix(f.Path, "labels") {
			metadata = append(metadata, text)
		} else {
			fields = append(fields, text)
		}
	}
	return append(fields, metadata...)
}

func describeValues(f history.Field) string {
	old, new := masked(f.Path, f.Old), masked(f.Path, f.New)
	switch {
	case f.Old == "":
		return "added " + shorten.Runes(new, maxValue)
	case f.New == "":
		return "removed " + shorten.Runes(old, maxValue)
	case old == new:
		return "a credential differs"
	}
	if len(old) > maxValue/2 || len(new) > maxValue/2 {
		old, new = difference(old, new)
	}
	return shorten.Runes(old, maxValue) + " → " + shorten.Runes(new, maxValue)
}

// masked formats the JSON value of the field at path, without its credentials.
func masked(path, encoded string) string {
	var value any
	decoder := json.NewDecoder(strings.NewReader(masking.Filter{}.Change(path, encoded)))
	decoder.UseNumber()
	if decoder.Decode(&value) != nil {
		return ""
	}
	return format(value)
}

// format writes a decoded JSON value in YAML's flow style.
func format(value any) string {
	var items []string
	switch value := value.(type) {
	case string:
		return strconv.Quote(value)
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(value)) {
			items = append(items, key+": "+format(value[key]))
		}
		return "{" + strings.Join(items, ", ") + "}"
	case []any:
		for _, item := range value {
			items = append(items, format(item))
		}
		return "[" + strings.Join(items, ", ") + "]"
	}
	return fmt.Sprint(value)
}

// difference reduces two formatted values to the lines that the other lacks, or else to where they differ.
func difference(old, new string) (removed, added string) {
	oldLines, newLines := linesOf(old), linesOf(new)
	if len(oldLines) > 1 && len(newLines) > 1 {
		removed, added = linesNotIn(oldLines, newLines), linesNotIn(newLines, oldLines)
		if removed != added && max(len(removed), len(added)) <= maxValue {
			return removed, added
		}
	}
	a, b := []rune(old), []rune(new)
	prefix, suffix := 0, 0
	for prefix < min(len(a), len(b)) && a[prefix] == b[prefix] {
		prefix++
	}
	for prefix+suffix < min(len(a), len(b)) && a[len(a)-1-suffix] == b[len(b)-1-suffix] {
		suffix++
	}
	trim := func(text []rune) string {
		if suffix > contextLength {
			text = append(text[:len(text)-suffix+contextLength], '…')
		}
		if prefix > contextLength {
			return "…" + string(text[prefix-contextLength:])
		}
		return string(text)
	}
	return trim(a), trim(b)
}

func linesOf(quoted string) (lines []string) {
	text, _ := strconv.Unquote(quoted) // other values have no lines
	for line := range strings.Lines(text) {
		lines = append(lines, strings.TrimSpace(line))
	}
	return lines
}

func linesNotIn(lines, others []string) string {
	lines = slices.DeleteFunc(slices.Clone(lines), sets.New(others...).Has)
	if len(lines) == 0 {
		return "no such line"
	}
	return strconv.Quote(strings.Join(lines, "\n"))
}
