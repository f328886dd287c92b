package manifest

import (
	"bytes"
	"fmt"
	"os"

	"go.yaml.in/yaml/v3"

	"github.com/troupe-sh/troupe/api/checkreport"
)

// maxRepeatedKeys limits the warnings for one file.
const maxRepeatedKeys = 10

// repeatedKeyFindings returns an item for each source of documents that repeats a key. piped has the
// text of the sources that are pipes.
func repeatedKeyFindings(documents []checkreport.Document, piped map[string][]byte) (findings []checkreport.Item) {
	seen := map[string]bool{}
	for _, d := range documents {
		if seen[d.Source] {
			continue
		}
		seen[d.Source] = true
		text, ok := piped[d.Source]
		if !ok {
			text = readAgain(d.Source)
		}
		if warnings := repeatedKeys(text); len(warnings) > 0 {
			findings = append(findings, checkreport.Item{Source: d.Source, Result: checkreport.Warned, Warnings: warnings})
		}
	}
	return findings
}

// readAgain returns the text of a regular file. It returns nil for a URL or a kustomization.
func readAgain(source string) []byte {
	if info, err := os.Stat(source); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	text, _ := os.ReadFile(source) // the builder has just read it
	return text
}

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
