package pod

import (
	"fmt"
	"strings"

	"k8s.io/kubernetes/third_party/forked/golang/expansion"
)

// maxExpanded exceeds the 6 MiB of arguments and environment that Linux passes to a program at most.
const maxExpanded = 8 << 20

// ErrTooLarge means that an [Expander] has reached its limit.
var ErrTooLarge = fmt.Errorf("the values exceed %d MiB with their $(NAME) references expanded: shorten them, or mount large values as files", maxExpanded>>20)

// Expander replaces $(NAME) references as kubelet does, but limits the total size of its results. Variables can refer
// to each other, so a pod of a few hundred bytes could otherwise expand to terabytes. The zero value is ready for use.
type Expander struct{ size int }

// Err returns [ErrTooLarge] if results are incomplete.
func (x *Expander) Err() error {
	if x.size > maxExpanded {
		return ErrTooLarge
	}
	return nil
}

// count adds s to the total. It returns s, or "" beyond the limit.
func (x *Expander) count(s string) string {
	x.size = min(x.size+len(s), maxExpanded+1)
	if x.Err() != nil {
		return ""
	}
	return s
}

// Expand replaces each reference in text with the result of lookUp.
func (x *Expander) Expand(text string, lookUp func(name string) string) string {
	// No reference follows the last ")". Kubernetes would search that part again for each "$(", in quadratic time.
	end := strings.LastIndexByte(text, ')') + 1
	x.count(text)
	expanded := expansion.Expand(text[:end], func(name string) string { return x.count(lookUp(name)) })
	return expanded + strings.ReplaceAll(text[end:], "$$", "$")
}

// Words expands each word of a command. A reference that values lacks stays as it is.
func (x *Expander) Words(words []string, values map[string]string) (expanded []string) {
	for _, word := range words {
		expanded = append(expanded, x.Expand(word, expansion.MappingFuncFor(values)))
	}
	return expanded
}
