package masking

import (
	"encoding/json"
	"strings"

	"github.com/troupe-sh/troupe/apiserver/reasons/redact"
)

// Fields masks a manifest that was decoded from JSON, in place.
func (f Filter) Fields(fields map[string]any) { f.value("", fields) }

// Change masks the old or the new value of a field in the change history, which is JSON unless it was truncated.
func (f Filter) Change(path, encoded string) string {
	name := strings.TrimSuffix(strings.TrimSuffix(path, ".value"), "]") // it ends with the name of a variable or key
	var value any
	decoder := json.NewDecoder(strings.NewReader(encoded))
	decoder.UseNumber()
	if decoder.Decode(&value) != nil {
		return f.truncatedJSON(name, encoded)
	}
	var masked strings.Builder
	encoder := json.NewEncoder(&masked)
	encoder.SetEscapeHTML(false)
	if encoder.Encode(f.value(name, value)) != nil {
		return redact.Masked
	}
	return strings.TrimSpace(masked.String())
}

// unescape turns the rest of a truncated JSON value into text whose formats are recognizable.
var unescape = strings.NewReplacer(`\n`, "\n", `\"`, `"`, `","value":"`, "=", `","`, " ")

func (f Filter) truncatedJSON(name, encoded string) string {
	text := unescape.Replace(f.withoutCopies(encoded))
	if masked := byFormat.Value(name, text); masked != text {
		return masked
	}
	return f.withoutCopies(encoded)
}

func (f Filter) value(name string, value any) any {
	switch value := value.(type) {
	case string:
		if strings.HasSuffix(name, ".message") {
			return f.Text(value)
		}
		return byFormat.Value(name, f.withoutCopies(value))
	case map[string]any:
		variable, isNamed := value["name"].(string)
		for key, item := range value {
			if isNamed && key == "value" {
				value[key] = f.value(variable, item)
			} else {
				value[key] = f.value(redact.Field(name, key), item)
			}
		}
	case []any:
		var args []string
		for i, item := range value {
			value[i] = f.value(name, item)
			if text, ok := value[i].(string); ok {
				args = append(args, text)
			}
		}
		if len(args) == len(value) {
			return byFormat.Arguments(args)
		}
	}
	return value
}
