package config

import (
	"fmt"
	"path/filepath"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
)

// Handlers parses the key runtimes into a map from RuntimeClass handler to binary path or shim name.
func Handlers(text string) (map[string]string, error) {
	all := map[string]string{}
	for pair := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' }) {
		handler, runtime, _ := strings.Cut(pair, "=")
		handler, runtime = strings.TrimSpace(handler), strings.TrimSpace(runtime)
		pathOrShimName := filepath.IsAbs(runtime) || strings.Count(runtime, ".") >= 2
		switch {
		case len(validation.IsDNS1123Label(handler)) > 0 || !pathOrShimName:
			return nil, fmt.Errorf("%q: use HANDLER=/path/to/binary or HANDLER=io.containerd.NAME.v2", pair)
		case all[handler] != "":
			return nil, fmt.Errorf("handler %s is listed twice", handler)
		}
		all[handler] = runtime
	}
	return all, nil
}
