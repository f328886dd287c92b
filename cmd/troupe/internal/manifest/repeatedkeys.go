package manifest

import (
	"bytes"
	"fmt"

	"go.yaml.in/yaml/v3"
)

// maxRepeatedKeys limits the warnings for one file.
const maxRepeatedKeys = 10

// repeatedKeys returns a warning for each key that replaces an earlier one of its mapping. The API
// server never sees the earlier value, because kubectl drops it when it converts YAML to JSON.
func repeatedKeys(text []byte) (warnings []string) {
	var visit func(*yaml.Node)
	visit = func(n *yaml.Node) {
		lines := map[string]int{}
		for i, child := range n.Content {
			isKey := n.Kind == yaml.MappingNode && i%2 == 0
			if isKey && child.Kind == yaml.ScalarNode && child.Tag != "!!merge" {
				if earlier, ok := lines[child.Value]; ok && len(warnings) < maxRepeatedKeys {
					warnings = append(warnings, fmt.Sprintf(`line %d repeats the key %.100q of line %d, and only the last value counts: remove one, or put "---" between two objects`, child.Line, child.Value, earlier))
				}
				lines[child.Value] = child.Line
			}
			visit(child)
		}
	}
	for d := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var document yaml.Node
		if d.Decode(&document) != nil { // the end, or text that is not YAML; read reports what kubectl cannot parse
			return warnings
		}
		visit(&document)
	}
}
