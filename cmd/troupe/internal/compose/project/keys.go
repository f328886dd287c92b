package project

import (
	"slices"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/tree"
)

// Key is the path to a value in the merged files, without list indexes, such as {services, web, ports, target}.
type Key []string

// recordKeys returns a loader option that stores the sorted keys of the merged files.
func recordKeys(keys *[]Key) func(*loader.Options) {
	// This check is compose-go's only view of the untyped model during a load.
	root := []loader.UnsupportedAttributePattern{{Path: tree.NewPath()}}
	return loader.WithUnsupportedAttributesCheck(root, func(matches []loader.UnsupportedAttribute) {
		all := keysBelow(nil, matches[0].Value)
		slices.SortFunc(all, slices.Compare)
		*keys = slices.CompactFunc(all, slices.Equal)
	})
}

func keysBelow(parent Key, value any) (keys []Key) {
	switch value := value.(type) {
	case map[string]any:
		for name, child := range value {
			keys = append(keys, keysBelow(append(slices.Clip(parent), name), child)...)
		}
	case []any:
		for _, item := range value {
			keys = append(keys, keysBelow(parent, item)...)
		}
	default:
		keys = []Key{parent}
	}
	return keys
}
