// Package yamlsize bounds the size of a YAML document with its aliases expanded. The YAML
// libraries limit the number of aliased nodes but not their bytes, so a short document that
// repeats one long string can decode to gigabytes.
package yamlsize

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"go.yaml.in/yaml/v3"
)

// ErrTooLarge is returned for a document whose aliases expand it beyond the limit.
var ErrTooLarge = errors.New("YAML aliases expand the document beyond the size limit")

// nodeSize is added for each node, for its punctuation and to bound the number of nodes.
const nodeSize = 8

// Check returns [ErrTooLarge] if the first document in text has aliases and exceeds limit bytes
// when they are expanded. It does not expand them itself. If text could contain an alias and does
// not parse, Check returns the syntax error.
func Check(text []byte, limit int) error {
	mayHaveAlias := bytes.ContainsRune(text, '*') && bytes.ContainsRune(text, '&')
	if !mayHaveAlias || json.Valid(text) {
		return nil
	}
	var root yaml.Node
	if err := yaml.Unmarshal(text, &root); err != nil {
		return err
	}
	m := measurer{limit: limit, anchors: map[*yaml.Node]int{}}
	expandedSize := m.size(&root)
	if expandedSize > limit && m.aliased {
		return fmt.Errorf("%w of %d bytes", ErrTooLarge, limit)
	}
	return nil
}

type measurer struct {
	limit   int
	anchors map[*yaml.Node]int // sizes of the anchored nodes that are complete
	aliased bool               // size has encountered an alias
}

// size returns the expanded size of n, capped at m.limit+1.
func (m *measurer) size(n *yaml.Node) int {
	if n.Kind == yaml.AliasNode {
		m.aliased = true
		if size, ok := m.anchors[n.Alias]; ok {
			return size
		}
		return m.limit + 1 // the alias is inside its own anchor
	}
	size := min(nodeSize+len(n.Value), m.limit+1)
	for _, child := range n.Content {
		size = min(size+m.size(child), m.limit+1)
	}
	if n.Anchor != "" {
		m.anchors[n] = size
	}
	return size
}
